"""Types the commands of docs/tutorial.md and of the README into three machines, and compares what they print with the page."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from clients import get
from machine import Failure, Machine, eventually, on_each

SITE = "http://10.130.0.254:8000"
# The machines reach no registry. These images stand in for the two of the page.
IMAGES = """
mkdir -p image/bin image/data image/www; cp /bin/busybox /usr/bin/redis-server /usr/bin/redis-cli image/bin
cp --parents -L $(ldd /usr/bin/redis-server /usr/bin/redis-cli | grep -o '/[^ :]*' | sort -u) image
echo '<h1>Welcome to nginx!</h1>' >image/www/index.html
tar -C image -c . | docker import -c 'WORKDIR /data' - redis
tar -C image -c . | docker import -c 'CMD ["/bin/busybox", "sh", "-c", "trap exit TERM; /bin/busybox httpd -f -h /www & wait"]' - nginx
"""


@dataclass
class Command:
    host: str
    line: str
    # "…" stands for any text.
    output: list[str] = field(default_factory=list)


def commands(page: str) -> list[Command]:
    found: list[Command] = []
    for language, block in re.findall(r"^```(\w+)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if language == "yaml":
            found.append(Command("swarm1", f"cat >{block.split()[1]} <<'end'\n{block}end"))
            continue
        for line in re.sub(r"\\\n *", "", block).splitlines() if block.startswith("root@") else []:
            if prompt := re.fullmatch(r"root@(\w+):~# (.*)", line):
                found.append(Command(prompt[1], prompt[2]))
            else:
                found[-1].output.append(line)
    return found


def check(machine: Machine, line: str, expected: list[str]) -> str:
    # The script prints the token at a terminal only.
    printed = machine.sh(f"SITE={SITE}\n{line}", at_terminal="--init" in line)
    words = "\n".join(" ".join(one.split()) for one in printed.splitlines())
    for wanted in expected:
        if not re.search(".*".join(re.escape(part) for part in " ".join(wanted.split()).split("…")), words):
            raise Failure(f"{machine.name}: no {wanted!r} from: {line}\n{printed}")
    return printed


def type_in(machines: list[Machine], typed: list[Command]) -> None:
    token = ""
    for command in typed:
        print(f"== {command.host}: {command.line.splitlines()[0]}", flush=True)
        line = command.line
        if "install.sh" in line and "--join" in line:
            # Without a terminal, the script cannot ask for the token.
            line = f"export GOSSIPD_JOIN_TOKEN={token}\n{line}"
        machine = next(machine for machine in machines if machine.name == command.host)
        if line == "reboot":
            machine.reboot()
        elif not command.output or "install.sh" in line:
            printed = check(machine, line, command.output)
            token = next(iter(re.findall(r"GDTKN-1-\S+", printed)), token)
        else:
            # A reader, too, asks again until the tasks run.
            eventually(lambda: check(machine, line, command.output))


def serve_site(source: Path, packages: Path, work: Path) -> str:
    """Signs the packages with a new key, and serves them until the namespaces end. Returns their version."""
    version = next(packages.glob("gossipd_*_amd64.deb")).name.split("_")[1].partition("-")[0]
    site, key = work / "site", "test@example.org"
    shutil.copytree(packages, site / version.rpartition(".")[0])
    (work / "keys").mkdir(0o700)
    for words in (
        ["gpg", "--batch", "--quiet", "--passphrase", "", "--quick-generate-key", key, "ed25519", "sign", "never"],
        [source / "deploy/release/sign.sh", key, site / version.rpartition(".")[0]],
        [source / "deploy/release/installers.sh", SITE, version, key, site],
    ):
        subprocess.run(words, check=True, env={**os.environ, "GNUPGHOME": str(work / "keys")})
    subprocess.Popen([sys.executable, "-m", "http.server", "--directory", site, "8000"], stderr=subprocess.DEVNULL)
    return version


def upgrade(machines: list[Machine], released: Path, version: str) -> None:
    """The nodes go back to the released packages, as a machine has them that has never seen the script. The script upgrades them."""
    for machine in machines:
        print(f"== {machine.name}: the released packages", flush=True)
        for package in released.glob("gossipd*_amd64.deb"):
            machine.put(package, "released")
        machine.sh("""rm /etc/apt/sources.list.d/gossipd.list /etc/apt/keyrings/gossipd.gpg
            apt-get install -qy --allow-downgrades ./released/*.deb""")
    for machine in reversed(machines):
        print(f"== {machine.name}: the upgrade", flush=True)
        check(machine, f"gossipd --version | grep -vF {version}", [])
        check(machine, f"curl -fsSL $SITE/install.sh | sh -s -- --version {version}", [f"install gossipd-services {version}"])
    eventually(lambda: check(machines[0], "gossipctl members", [f"{machine.name} … Ready … {version}" for machine in machines]))


def readme(source: Path) -> list[Command]:
    """The README's commands for whole machines, with a look at the members after the installation."""
    init, join, *others = commands((source / "README.md").read_text())
    rows = ["swarm1 10.130.0.1:7946 Ready Active Reachable", "swarm2 10.130.0.2:7946 Ready Active"]
    return [init, join, Command("swarm1", "gossipctl members", rows), *others]


def beside_nginx(machines: list[Machine], source: Path, packages: Path) -> None:
    """The README on two machines that serve a page. The second machine has no apt, and so gets the daemon and the agent from the tarball."""
    one, two = machines

    def prepare(machine: Machine) -> None:
        machine.switch_on()
        machine.sh(f"{IMAGES}\necho page of {machine.name} >/var/www/html/index.html; systemctl start nginx")
        files = packages.glob("*_amd64.deb" if machine is one else "*-x86_64-linux.tar.gz")
        for file in [*files, packages / "SHA256SUMS", source / "deploy/install.sh"]:
            machine.put(file, "packages")

    def check_pages() -> None:
        for machine in machines:
            eventually(lambda: get(machine, 80, f"page of {machine.name}"))
            eventually(lambda: get(machine, 8080, "<h1>Welcome to nginx!</h1>"))
        eventually(lambda: one.expect("curl -fsS -m 20 web.service.gossip.internal", "page of swarm2"))

    on_each(machines, prepare)
    two.sh("rm /usr/bin/apt-get")
    # Only systemd listens on this port.
    one.sh("""mkdir /etc/systemd/system/ssh.socket.d; cd /etc/systemd/system/ssh.socket.d
        printf '[Socket]\\nListenStream=2222\\n' >port.conf; systemctl daemon-reload; systemctl stop ssh; systemctl start ssh.socket""")
    *typed, drain = readme(source)

    print("== without --keep-ports, the script stops at a terminal, and not on the console", flush=True)
    undecided = typed[0].line.replace("--keep-ports", "")
    print(check(one, f"{undecided} || test ! -e /usr/bin/gossipd", ["ufw allow 80/tcp # nginx", "nothing is changed"]))
    one.sh(f"{undecided} --dry-run >/dev/console")
    type_in(machines, typed)
    eventually(lambda: two.expect("docker ps", "hello."))
    check_pages()
    check(one, "ufw status; gossipctl doctor || true", ["2222/tcp LIMIT", "Programs of this machine resolve"])

    print("== a second run changes nothing", flush=True)
    for machine, command in zip(machines, typed):
        check(machine, command.line, ["nothing to change", "programs of this machine resolve"])
    type_in(machines, [drain])
    eventually(lambda: two.sh('[ -z "$(docker ps -q)" ]'))

    print("== --uninstall of the tarball", flush=True)
    two.sh("sh packages/install.sh --uninstall; test ! -e /usr/bin/gossipctl-service; ! systemctl is-active gossipd gossipd-services")
    get(two, 80, "page of swarm2")


def follow(machines: list[Machine], source: Path, packages: Path, released: Path, work: Path) -> None:
    def prepare(machine: Machine) -> None:
        machine.switch_on()
        # The machines of the page are empty: the script would stop for the port of rpcbind.
        machine.sh(f"systemctl mask --now rpcbind.socket rpcbind rpc-statd\n{IMAGES}")

    def empty(machine: Machine) -> None:
        check(machine, "curl -fsSL $SITE/install.sh | sh -s -- --uninstall; ufw status; docker context ls -q", ["Status: inactive"])
        machine.sh("""test ! -e /usr/bin/gossipd; test -e /var/lib/gossipd/cluster.json
            docker ps -aq | xargs -r docker rm -f; dpkg --purge gossipd gossipd-services; rm -rf /var/lib/gossipd-services""")
        for file in [*packages.glob("*_amd64.deb"), packages / "SHA256SUMS", source / "deploy/install.sh"]:
            machine.put(file, "packages")

    version = serve_site(source, packages, work)
    on_each(machines, prepare)
    # HTTPS needs a CA. The lab of services/tests/it/guides/https.rs has one.
    page = (source / "docs/tutorial.md").read_text().partition("\n## 5. ")[0]
    tutorial = commands(page.replace("sh packages/install.sh", "curl -fsSL $SITE/install.sh | sh -s --"))
    type_in(machines, tutorial)
    upgrade(machines, released, version)
    type_in(machines, [command for command in tutorial if command.line.startswith(("curl -s ", "gossipctl status")) or " get " in command.line])

    print("== --uninstall, and the README on two empty machines", flush=True)
    machines[2].cut_power()
    on_each(machines[:2], empty)
    type_in(machines, readme(source))
    eventually(lambda: check(machines[1], "curl -s localhost:8080", ["Welcome to nginx!"]))
