"""The disk of a Debian machine as a provider hands it out: systemd, netplan, resolved, ufw, cloud-init and Docker."""

import hashlib
import shutil
import subprocess
from pathlib import Path

PACKAGES = """linux-image-cloud-amd64 systemd-sysv systemd-resolved udev dbus kmod procps netplan.io cloud-init openssh-server
    ufw iptables nftables iproute2 conntrack wireguard-tools docker.io apparmor curl busybox-static
    nfs-kernel-server redis-server nginx-light""".split()
MACHINES = (1, 2, 3)


def hardware_address(interface: int, machine: int) -> str:
    return f"52:54:00:67:0{interface}:0{machine}"


def netplan() -> str:
    """One disk serves all machines: each finds its addresses by the hardware addresses of its interfaces."""
    lines = ["network:", "  version: 2", "  ethernets:"]
    for n in MACHINES:
        public = f"addresses: [192.0.2.{n}/24], routes: [{{to: default, via: 192.0.2.254}}]"
        for interface, settings in enumerate([public, f"addresses: [10.130.0.{n}/24]"]):
            match = f'match: {{macaddress: "{hardware_address(interface, n)}"}}'
            lines.append(f"    m{n}-{interface}: {{{match}, {settings}}}")
    return "\n".join(lines) + "\n"


FILES = {
    "etc/netplan/50-machines.yaml": netplan(),
    "etc/machine-id": "",
    "etc/apt/sources.list": "",
    "etc/systemd/resolved.conf.d/offline.conf": "[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n",
    # cloud-init reads the seed disk, and asks no metadata service. Without a seed disk, it does not run.
    "etc/cloud/cloud.cfg.d/99-seed.cfg": "datasource_list: [NoCloud]\nnetwork: {config: disabled}\n"
    "disable_root: false\nssh_deletekeys: false\nssh_genkeytypes: [ed25519]\napt: {preserve_sources_list: true}\n",
    # An emulated processor is too slow for the profile `lan`.
    "etc/systemd/system/gossipd.service.d/emulated.conf": "[Service]\nEnvironment=GOSSIPD_PROFILE=wan\n",
}
IDLE_UNITS = "apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service redis-server.service".split()


def run(*words: str | Path) -> None:
    subprocess.run(words, check=True, stdin=subprocess.DEVNULL)


def mirror() -> str:
    """The Debian mirror that apt uses on this machine."""
    targets = subprocess.check_output(["apt-get", "indextargets", "--format", "$(CODENAME) $(REPO_URI)"], text=True)
    for line in targets.splitlines():
        codename, _, address = line.partition(" ")
        if "-" not in codename:
            return address
    raise SystemExit("apt knows no mirror: run 'apt-get update'")


def build(suite: str, cache: Path) -> Path:
    """Returns a folder with `disk`, `kernel`, `initrd`, and root's SSH `key`. It is built again when this file changes."""
    folder = cache / f"{suite}-{hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:8]}"
    if (folder / "disk").exists():
        return folder
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    root = folder / "root"
    # Since Debian 13, the client is a package of its own.
    packages = PACKAGES + ([] if suite == "bookworm" else ["docker-cli"])
    run("mmdebstrap", "--quiet", "--variant=apt", f"--include={','.join(packages)}", suite, root, mirror())
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
    for name, text in {**FILES, "root/.ssh/authorized_keys": (folder / "key.pub").read_text()}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (root / "etc/netplan/50-machines.yaml").chmod(0o600)
    for name in ("etc/hostname", "etc/resolv.conf"):
        (root / name).unlink(missing_ok=True)
    (root / "etc/resolv.conf").symlink_to("../run/systemd/resolve/stub-resolv.conf")
    run("systemctl", "--quiet", "--root", root, "enable", "systemd-networkd", "systemd-resolved")
    run("systemctl", "--quiet", "--root", root, "disable", "nfs-server", "nginx")
    run("systemctl", "--quiet", "--root", root, "mask", *IDLE_UNITS)
    shutil.copy(next(root.glob("boot/vmlinuz-*")), folder / "kernel")
    shutil.copy(next(root.glob("boot/initrd.img-*")), folder / "initrd")
    run("mke2fs", "-q", "-t", "ext4", "-d", root, folder / "disk.new", "6G")
    shutil.rmtree(root)
    (folder / "disk.new").rename(folder / "disk")
    return folder
