"""A machine under qemu's software emulation. Its interface eth1 is on the bridge of this process's network namespace."""

import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from image import hardware_address, run

BRIDGE = "private"
T = TypeVar("T")


class Failure(Exception):
    """A command or a check has failed."""


def create_network() -> None:
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    run("ip", "address", "add", "10.130.0.254/24", "dev", BRIDGE)


def eventually(attempt: Callable[[], T], seconds: int = 420, pause: float = 2) -> T:
    """Repeats an attempt until it succeeds. After the time, its last failure counts."""
    end = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except Failure:
            if time.monotonic() > end:
                raise
        time.sleep(pause)


class Machine:
    def __init__(self, number: int, image: Path, work: Path) -> None:
        self.number, self.image = number, image
        self.name, self.address = f"swarm{number}", f"10.130.0.{number}"
        self.folder = work / self.name
        self.process: subprocess.Popen[bytes] | None = None
        self.folder.mkdir()
        run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", image / "disk", self.folder / "disk")
        run("ip", "tuntap", "add", self.name, "mode", "tap")
        run("ip", "link", "set", self.name, "master", BRIDGE, "up")

    def switch_on(self, seed: Path | None = None) -> None:
        """Returns when the machine has booted. With a seed, cloud-init gets that folder as a disk."""
        # With random addresses, qemu would translate a program again at each start. Newer processors are slower to emulate.
        line = "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps"
        # Clearing memory and testing ciphers are slow in emulation.
        line += " init_on_alloc=0 transparent_hugepage=never cryptomgr.notests"
        line += f" systemd.hostname={self.name}"
        words = "qemu-system-x86_64 -accel tcg -cpu Westmere -m 1024 -nodefaults -display none".split()
        words += ["-kernel", f"{self.image}/kernel", "-initrd", f"{self.image}/initrd"]
        words += ["-append", line if seed else f"{line} cloud-init=disabled", "-device", "virtio-rng-pci"]
        words += ["-serial", f"file:{self.folder}/console", "-drive", f"file={self.folder}/disk,if=virtio,cache=unsafe"]
        if seed:
            words += ["-drive", f"file=fat:{seed},file.label=CIDATA,format=raw,if=virtio,readonly=on"]
        # The public interface leads to a tap that is down, and so drops all packets.
        for index, tap in enumerate([f"{self.name}public", self.name]):
            network = f"tap,ifname={tap},script=no,downscript=no"
            device = f"virtio-net-pci,netdev=eth{index},mac={hardware_address(index, self.number)},romfile="
            words += ["-netdev", f"{network},id=eth{index}", "-device", device]
        with open(self.folder / "qemu.log", "ab") as log:
            self.process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_for_boot("")

    def wait_for_boot(self, earlier: str) -> None:
        """Waits for a boot with another id."""

        def attempt() -> None:
            if self.process is None or self.process.poll() is not None:
                raise SystemExit(f"qemu has ended: {(self.folder / 'qemu.log').read_text()}")
            if self.boot_id() == earlier:
                raise Failure(f"{self.name} has not rebooted")

        # ufw admits six connections in 30 s.
        eventually(attempt, 600, pause=6)
        self.sh("systemctl is-system-running --wait || true")

    def boot_id(self) -> str:
        return self.sh("cat /proc/sys/kernel/random/boot_id")

    def reboot(self) -> None:
        earlier = self.boot_id()
        self.sh("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot")
        self.hang_up()
        self.wait_for_boot(earlier)

    def cut_power(self) -> None:
        self.hang_up()
        if self.process:
            self.process.kill()
            self.process.wait()

    def hang_up(self) -> None:
        subprocess.run([*self.ssh(), "-O", "exit"], capture_output=True, check=False)

    def ssh(self) -> list[str]:
        options = "StrictHostKeyChecking=no UserKnownHostsFile=/dev/null LogLevel=ERROR BatchMode=yes ConnectTimeout=20"
        options += f" ServerAliveInterval=15 ControlMaster=auto ControlPersist=yes ControlPath={self.folder}/ssh"
        words = ["ssh", "-F", "/dev/null", "-i", f"{self.image}/key", f"root@{self.address}"]
        return words + [f"-o{option}" for option in options.split()]

    def sh(self, script: str, data: bytes = b"", at_terminal: bool = False) -> str:
        """Runs a script as root, up to its first failure. Returns its output."""
        ssh = self.ssh() + (["-tt"] if at_terminal else [])
        try:
            done = subprocess.run([*ssh, f"set -e\n{script}"], input=data, capture_output=True, timeout=1800)
        except subprocess.TimeoutExpired as error:
            raise Failure(f"{self.name}: no end of: {script}") from error
        if done.returncode != 0:
            output = (done.stdout + done.stderr).decode(errors="replace")
            raise Failure(f"{self.name}: exit code {done.returncode} of: {script}\n{output}")
        return done.stdout.decode().strip()

    def expect(self, script: str, text: str) -> None:
        if text not in (output := self.sh(script)):
            raise Failure(f"{self.name}: no {text!r} from: {script}\n{output}")

    def put(self, file: Path, folder: str) -> None:
        self.sh(f"mkdir -p {folder}; cat >{folder}/{file.name}", file.read_bytes())


def on_each(machines: list[Machine], action: Callable[[Machine], object]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, machines))
