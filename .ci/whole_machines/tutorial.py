"""Types the commands of docs/tutorial.md into three machines, and compares what they print with the page."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from machine import Failure, Machine, eventually, on_each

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
        for line in block.splitlines():
            if prompt := re.fullmatch(r"root@(\w+):~# (.*)", line):
                found.append(Command(prompt[1], prompt[2]))
            else:
                found[-1].output.append(line)
    return found


def run(machine: Machine, line: str, expected: list[str]) -> str:
    printed = machine.sh(line)
    words = "\n".join(" ".join(one.split()) for one in printed.splitlines())
    for wanted in expected:
        if not re.search(".*".join(re.escape(part) for part in " ".join(wanted.split()).split("…")), words):
            raise Failure(f"{machine.name}: no {wanted!r} from: {line}\n{printed}")
    return printed


def follow(machines: list[Machine], source: Path, packages: Path) -> None:
    def prepare(machine: Machine) -> None:
        machine.switch_on()
        for package in packages.glob("*.deb"):
            machine.put(package, ".")
        machine.sh(IMAGES)

    on_each(machines, prepare)
    token = ""
    for command in commands((source / "docs/tutorial.md").read_text()):
        print(f"== {command.host}: {command.line.splitlines()[0]}", flush=True)
        line = command.line.replace("GDTKN-1-…", token)
        hosts = [machine for machine in machines if command.host in ("each", machine.name)]
        if line == "reboot":
            hosts[0].reboot()
        elif not command.output:
            on_each(hosts, lambda machine: machine.sh(line))
        else:
            # A reader, too, asks again until the tasks run.
            printed = eventually(lambda: run(hosts[0], line, command.output))
            token = next(iter(re.findall(r"GDTKN-1-\S+", printed)), token)
