"""What happens to the two machines, in this order. Each step leaves the cluster as the next one needs it."""

import itertools
import json
import re
import shlex
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from clients import datagrams, get, no_request_fails, redis, repeating
from image import run
from machine import Failure, Machine, eventually, on_each

DOCKER = "docker --host unix:///run/gossipd-docker.sock"
ENGINE = "docker --host unix:///run/docker.sock"
CREATE = f"{DOCKER} service create --detach --quiet --no-resolve-image"
# Each service has a page with its name.
PORTS = {"everywhere": 8080, "far": 8081, "vault": 8082}
IMAGE = f"""
mkdir -p image/bin image/data; cp /bin/busybox image/bin; cp /usr/bin/redis-server image/bin
cp --parents -L $(ldd /usr/bin/redis-server | grep -o '/[^ ]*') image
cat >image/bin/serve <<'end'
#!/bin/busybox sh
echo "page of $1" >/data/index.html; trap exit TERM
/bin/busybox httpd -f -h /data & wait
end
chmod +x image/bin/serve; tar -C image -c . | {ENGINE} import - tools
"""
# As unattended-upgrades at a first boot. cloud-init gives up on this lock, and the script of the user data has to wait.
WAITING = "gossipd-droplet: waiting for the lock"
HOLD_LOCK = f"""
import fcntl, pathlib, time
lock = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
while "{WAITING}" not in pathlib.Path("/var/log/cloud-init-output.log").read_text():
    time.sleep(2)
time.sleep(10)
"""


@dataclass
class Lab:
    one: Machine
    two: Machine
    work: Path
    source: Path
    packages: Path
    released: Path

    @property
    def both(self) -> list[Machine]:
        return [self.one, self.two]


def fetch(name: str) -> str:
    """A command for swarm1, on which its task of the service `probe` gets a page by the service's name."""
    probe = f"$({ENGINE} ps -q --filter label=com.docker.swarm.service.name=probe)"
    return f"{ENGINE} exec {probe} /bin/busybox timeout 20 /bin/busybox wget -qO- http://{name}/"


def check_cluster(lab: Lab) -> None:
    """Waits until each port answers on each machine, tasks reach each other by name, and no node has a finding."""

    def attempt() -> None:
        for machine, (name, port) in itertools.product(lab.both, PORTS.items()):
            get(machine, port, f"page of {name}")
        lab.one.expect(f"{DOCKER} service ls --filter name=everywhere", " 2/2 ")
        lab.one.expect(f"{fetch('far')}; {fetch('vault')}", "page of far\npage of vault")
        lab.one.sh("\n".join(f"curl -fsS -m 5 localhost:{port}" for port in PORTS.values()))
        on_each(lab.both, lambda machine: machine.sh("gossipctl status"))

    eventually(attempt)


def walk_through(lab: Lab) -> None:
    """deploy/README.md on swarm1: the package, ufw, a new cluster"""
    lab.one.switch_on()
    lab.one.put(next(lab.packages.glob("gossipd_*_amd64.deb")), "new")
    lab.one.expect(
        """apt-get install -qy ./new/gossipd_*.deb
        sh /usr/share/gossipd/ufw/setup.sh --interface eth1 --overlay --encrypted --close-docker-tcp
        gossipctl init --advertise-addr eth1
        ufw status verbose""",
        "Default: deny (incoming)",
    )


def boot_with_user_data(lab: Lab, machine: Machine, files: list[Path], holds_lock: bool, **variables: str) -> None:
    """The files are in /mnt. Each variable is named without GOSSIPD_."""
    seed = machine.folder / "seed"
    seed.mkdir()
    text = (lab.source / "deploy/cloud-init/user-data.yaml").read_text()
    for name, value in {"PACKAGE": "/mnt/gossipd.deb", **variables}.items():
        text = re.sub(f" GOSSIPD_{name}=.*", f" GOSSIPD_{name}={shlex.quote(value)}", text, count=1)
    (seed / "user-data").write_text(text)
    (seed / "meta-data").write_text(f"instance-id: {machine.name}\nlocal-hostname: {machine.name}\n")
    commands = ["mount -o ro LABEL=CIDATA /mnt"]
    if holds_lock:
        (seed / "hold.py").write_text(HOLD_LOCK)
        # In a unit of its own: systemd kills the children of cloud-init if any of its modules fails.
        commands.append("systemd-run --no-block --property=DefaultDependencies=no python3 /mnt/hold.py")
    (seed / "vendor-data").write_text(f"#cloud-config\nbootcmd: {json.dumps(commands)}\n")
    for file in [*lab.packages.glob("*_amd64.deb"), *files]:
        shutil.copy(file, seed / re.sub(r"_.*\.deb$", ".deb", file.name))
    machine.switch_on(seed)
    machine.expect("cat /var/log/cloud-init-output.log", "gossipd-droplet: this node is in a cluster:")
    if holds_lock:
        machine.expect("cat /var/log/cloud-init-output.log", WAITING)


def group(lab: Lab) -> None:
    """two managers with the same user data wait for dpkg's lock, form a cluster, and run a service"""
    run("dpkg-deb", "-x", next(lab.packages.glob("gossipd_*_amd64.deb")), lab.work / "package")
    run(lab.work / "package/usr/bin/gossipctl", "prepare", lab.work / "tokens")
    variables = {
        "SERVICES_PACKAGE": "/mnt/gossipd-services.deb",
        "SEEDS_COMMAND": f"echo {lab.one.address} {lab.two.address}",
        "JOIN_TOKEN_FILE": "/mnt/founder-token",
        "CONFIG_LINES": 'forget_after = "10m"',
        "SERVICES_LINES": 'service = [{ name = "ssh", port = 22 }]',
    }
    token = lab.work / "tokens/founder-token"
    on_each(lab.both, lambda machine: boot_with_user_data(lab, machine, [token], True, **variables))
    on_each(lab.both, lambda machine: machine.sh(IMAGE))
    eventually(lambda: lab.one.expect("getent ahostsv4 ssh.service.gossip.internal", lab.two.address))
    lab.one.sh(f"{CREATE} --name far --constraint node.hostname==swarm2 --publish 8081:80 tools serve far")
    eventually(lambda: get(lab.one, PORTS["far"], "page of far"))
    on_each(lab.both, lambda machine: eventually(lambda: machine.expect("gossipctl status", "2 of 2 reachable")))


def seeds_timer(lab: Lab) -> None:
    """the timer asks for the seeds only when they are due; a start by hand asks at once"""
    seeds, due = "/run/gossipd-seeds/addresses", "/run/gossipd-seeds/next"
    last_check = "systemctl show --value --property InactiveEnterTimestampMonotonic gossipd-seeds-due"
    lab.one.sh(f"systemctl start gossipd-seeds-due; rm {due} {seeds}")
    eventually(lambda: lab.one.expect(f"cat {seeds}", lab.two.address))
    checked = lab.one.sh(f"rm {seeds}; {last_check}")
    eventually(lambda: lab.one.sh(f"[ $({last_check}) != {checked} ]"))
    lab.one.expect(f"sleep 5; test ! -e {seeds}; systemctl start gossipd-seeds; cat {seeds}", lab.two.address)


def optional_units(lab: Lab) -> None:
    """the units for 'gossipctl answer' and 'gossipctl consul'; the history"""
    lab.two.sh("""printf '#!/bin/sh\\nuname -n\\n' | install -D /dev/stdin /etc/gossipd/answer/name
        systemctl enable --now gossipd-answer@name gossipd-consul; systemctl restart gossipd""")
    eventually(lambda: lab.one.expect("gossipctl ask name", "1 ok"))
    eventually(lambda: lab.two.expect("curl -fsS localhost:8500/v1/catalog/services", '"ssh"'))
    lab.two.expect("gossipctl history", "gossipd did not run")


def cloud_init(lab: Lab) -> None:
    """swarm2 joins by cloud-init/user-data.yaml"""
    token = lab.one.sh("gossipctl join-token -q worker")
    boot_with_user_data(lab, lab.two, [], False, SEEDS=lab.one.address, JOIN_TOKEN=token, UFW_OPTIONS="--overlay")
    # Later boots are faster without it.
    lab.two.expect("touch /etc/cloud/cloud-init.disabled; ufw status", "gossipd on eth1")
    eventually(lambda: lab.one.expect("getent hosts swarm2.node.gossip.internal", lab.two.address))


def services(lab: Lab) -> None:
    """the services agent, with a default and an encrypted network"""

    def install(machine: Machine) -> None:
        machine.put(next(lab.packages.glob("gossipd-services_*_amd64.deb")), "new")
        machine.sh(f"""echo OPTIONS=--plain-tunnels --docker-api /run/gossipd-docker.sock >/etc/default/gossipd-services
            apt-get install -qy ./new/gossipd-services_*.deb\n{IMAGE}""")

    on_each(lab.both, install)
    on_two = "--constraint node.hostname==swarm2"
    lab.one.sh(f"""{DOCKER} network create --driver overlay shop
        {CREATE} --name everywhere --mode global --network shop --publish 8080:80 tools serve everywhere
        {CREATE} --name far {on_two} --network shop --publish 8081:80 tools serve far
        {CREATE} --name probe --constraint node.hostname==swarm1 --network shop tools serve probe""")
    # Without encryption the page can be read. So its absence below has a meaning.
    with datagrams(lab.one) as seen:
        eventually(lambda: lab.one.expect(fetch("far"), "page of far"))
    if b"page of far" not in seen:
        raise Failure("the page did not pass the tunnel")
    script = "sed -i 's/--plain-tunnels //' /etc/default/gossipd-services; systemctl restart gossipd-services"
    with no_request_fails(lab.one, PORTS["far"], "page of far"):
        on_each(lab.both, lambda machine: machine.sh(script))
        check_default_encryption(lab)
    lab.one.sh(f"""{DOCKER} network create --driver overlay --opt encrypted safe
        {CREATE} --name vault {on_two} --network safe --publish 8082:80 tools serve vault
        {DOCKER} service update --detach --network-add safe probe""")
    check_cluster(lab)
    check_secret(lab, lambda: lab.one.expect(fetch("vault"), "page of vault"))


def check_secret(lab: Lab, request: Callable[[], None]) -> None:
    lab.one.expect("ip -o link show type wireguard", "gossipd")
    with datagrams(lab.one) as seen:
        request()
    if b"page of" in seen:
        raise Failure("a page went between the machines in plain text")


def check_default_encryption(lab: Lab) -> None:
    on_each(lab.both, lambda machine: eventually(lambda: machine.expect("gossipctl status", "1 of 1 encrypted\n")))
    check_secret(lab, lambda: eventually(lambda: lab.one.expect(fetch("far"), "page of far")))


def clock_goes_back(lab: Lab) -> None:
    """swarm2 boots with a clock that has gone back, while the agent of swarm1 is stopped; nothing is plain"""
    # swarm1 remembers the time of the last handshake that swarm2 has begun.
    lab.two.sh("date --set '+20 minutes'; ip link del gossipdwg0")
    eventually(lambda: lab.two.expect("ip route show dev gossipdwg0", "/24"))
    # Not `check_cluster`: the clock is a finding.
    eventually(lambda: lab.one.expect(fetch("far"), "page of far"))
    lab.one.sh("systemctl stop gossipd-services-api.socket gossipd-services")
    lab.two.cut_power()

    def boot() -> None:
        lab.two.switch_on()
        address = lab.one.sh("ip -4 -br address show gossipd0").split()[2].split("/")[0]
        eventually(lambda: lab.two.sh(f"ip route get {address} | grep gossipdwg0; busybox ping -c 1 -W 5 {address}"))
        eventually(lambda: lab.two.expect("curl -fsS -m 5 localhost:8080", "page of everywhere"))

    check_secret(lab, boot)
    lab.two.expect("systemctl is-active gossipd-services-boot gossipd-metadata; nft list tables", "gossipd_metadata")
    lab.one.sh("systemctl start gossipd-services")
    check_cluster(lab)
    check_default_encryption(lab)


def changes_of_the_host(lab: Lab) -> None:
    """netplan apply; restarts of networkd, ufw, gossipd, the agent and Docker"""
    rules = lab.two.sh("ip rule")
    for command in ("netplan apply", "systemctl restart systemd-networkd", "ufw reload"):
        on_each(lab.both, lambda machine: machine.sh(command))
        check_cluster(lab)
        lab.two.expect("ip rule", rules)
    tasks = lab.two.sh(f"{ENGINE} ps -q")
    with no_request_fails(lab.one, PORTS["far"], "page of far"):
        lab.two.sh("systemctl restart gossipd; systemctl restart gossipd-services")
        check_cluster(lab)
    lab.two.expect(f"{ENGINE} ps -q", tasks)
    # The agent does not start the engine through docker.socket. curl stands for a request that the engine has just missed.
    lab.two.expect("systemctl show docker.socket", "FlushPending=yes")
    late = "ExecStopPost=-curl -s -m 2 --unix-socket /run/docker.sock http://docker/_ping"
    unit = "/run/systemd/system/docker.service.d/late.conf"
    lab.two.sh(f"""printf '[Service]\\n{late}\\n' | install -D -m 644 /dev/stdin {unit}; systemctl daemon-reload
        systemctl stop docker; rm {unit}; systemctl daemon-reload""")
    eventually(lambda: lab.two.expect("gossipctl status || true", "systemctl start docker"))
    lab.two.sh('[ "$(systemctl is-active docker)" = inactive ]; systemctl start docker')
    check_cluster(lab)


def database_and_reboot(lab: Lab) -> None:
    """a database on NFS through a drain and a reboot; the reboot fails no request"""
    lab.one.sh("""mkdir -p /srv/db; echo '/srv/db 10.130.0.0/24(rw,no_root_squash)' >/etc/exports
        ufw allow in on eth1 to any port 2049 proto tcp; systemctl enable nfs-server; systemctl restart nfs-server""")
    nfs = f'volume-opt=type=nfs,volume-opt=device=:/srv/db,\\"volume-opt=o=addr={lab.one.address},nfsvers=4\\"'
    server = "redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no"
    confirmed, rows = set[str](), itertools.count()

    def write() -> None:
        row = f"row{next(rows)}"
        try:
            redis(lab.one, f"SADD rows {row}")
            confirmed.add(row)
        except Failure:
            pass

    def check_rows() -> None:
        expected = set(confirmed)
        eventually(lambda: redis(lab.one, "SADD rows probe"))
        if lost := expected - set(eventually(lambda: redis(lab.one, "SMEMBERS rows"))):
            raise Failure(f"confirmed rows are lost: {sorted(lost)}")

    def move(source: Machine, target: Machine) -> None:
        lab.one.sh(f"gossipctl node update --availability drain {source.name}")
        eventually(lambda: target.expect(f"{ENGINE} ps --format '{{{{.Names}}}}'", "db.1"))
        lab.one.sh(f"gossipctl node update --availability active {source.name}")
        check_rows()

    lab.one.sh(f"""gossipctl node update --availability pause --wait swarm2
        {CREATE} --name db --publish 6379:6379 --mount type=volume,source=db,target=/data,{nfs} tools {server}""")
    eventually(lambda: redis(lab.one, "PING"))
    lab.one.sh("gossipctl node update --availability active swarm2")
    with repeating(write, 0.5):
        move(lab.one, lab.two)
        check_cluster(lab)
        with no_request_fails(lab.one, PORTS["everywhere"], "page of everywhere"):
            lab.two.reboot()
            check_cluster(lab)
        check_rows()
    if not confirmed:
        raise Failure("the database has confirmed no row")
    print(f"   all {len(confirmed)} confirmed rows are there")
    lab.one.sh(f"{DOCKER} service rm db")


def power_cut(lab: Lab) -> None:
    """a power cut of swarm2"""
    lab.two.cut_power()
    eventually(lambda: lab.one.expect(f"{DOCKER} service ls --filter name=far", " 0/1 "))
    # swarm1 lists the machine as ready a moment before it has the machine's new endpoints.
    with no_request_fails(lab.one, PORTS["everywhere"], "page of everywhere", but=1):
        lab.two.switch_on()
        check_cluster(lab)


def replace_tasks(lab: Lab) -> None:
    """New tasks show whether what the other version has left in the kernel does harm."""
    earlier = {task for machine in lab.both for task in machine.sh(f"{ENGINE} ps -q").split()}
    lab.one.sh("\n".join(f"{DOCKER} service update --detach --force {name}" for name in [*PORTS, "probe"]))

    def attempt() -> None:
        if left := earlier & {task for machine in lab.both for task in machine.sh(f"{ENGINE} ps -q").split()}:
            raise Failure(f"these tasks are not replaced: {left}")

    eventually(attempt)


def follow_guide(lab: Lab, machine: Machine, section: str, folder: str) -> None:
    """Types the commands of a section of docs/upgrading.md, in the folder with the packages."""
    text = (lab.source / "docs/upgrading.md").read_text().split(f"\n## {section}\n")[1].split("\n## ")[0]
    if not (lines := re.findall(r":~# (.*)", text)):
        raise Failure(f"docs/upgrading.md has no commands under {section!r}")
    for line in lines:
        if line.startswith("apt "):
            machine.sh(f"cd {folder}; {line}")
        else:
            # Exit code 10: `status` has warnings, but no problem.
            eventually(lambda: machine.sh(f"{line} || [ $? = 10 ]"))


def way_back(lab: Lab) -> None:
    """the way back to the released packages, with new tasks"""
    for machine in lab.both:
        for package in lab.released.glob("gossipd*_amd64.deb"):
            machine.put(package, "released")
        follow_guide(lab, machine, "Go back", "released")
    replace_tasks(lab)
    check_cluster(lab)


def upgrade(lab: Lab) -> None:
    """the upgrade from the released packages, after a boot with them, and with new tasks"""
    lab.two.put(next(lab.packages.glob("gossipd_*_amd64.deb")), "new")
    on_each(lab.both, Machine.reboot)
    check_cluster(lab)
    with no_request_fails(lab.one, PORTS["far"], "page of far"):
        for machine in reversed(lab.both):
            follow_guide(lab, machine, "Upgrade", "new")
        check_cluster(lab)
    on_each(lab.both, lambda machine: machine.sh("systemctl is-active gossipd-shutdown"))
    replace_tasks(lab)
    check_cluster(lab)
    check_default_encryption(lab)


def option_encrypted(lab: Lab) -> None:
    """the agent's option --encrypted"""
    script = "sed -i 's/$/ --encrypted/' /etc/default/gossipd-services; systemctl restart gossipd-services"
    on_each(lab.both, lambda machine: machine.sh(script))
    check_cluster(lab)
    check_secret(lab, lambda: get(lab.one, PORTS["far"], "page of far"))


STEPS = [
    walk_through,
    cloud_init,
    services,
    changes_of_the_host,
    database_and_reboot,
    power_cut,
    clock_goes_back,
    way_back,
    upgrade,
    option_encrypted,
]
# These begin with empty machines, too.
GROUP_STEPS = [group, seeds_timer, optional_units]
