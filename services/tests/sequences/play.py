#!/usr/bin/env python3
"""Plays seeded sequences of commands on a cluster, and records what a user sees after each command.

    play.py --api SOCKET --engine SOCKET... --image IMAGE FIRST..END FILE

With one engine, it plays the sequences of replicated services. With the engines of three nodes, it plays those of global services, through
the program `docker`, and also records how that client has ended: with 0 or 1, `early` (with 0, and tasks were replaced later), or `waits`.

The cluster is a Docker Swarm or gossipd. The image needs `sh` and `sleep`; name it by digest, so that no task pulls it. Each sequence has a
service of its own, and many run side by side. If FILE already has a sequence, the values that differ from this run become `?`.
`src/simulation/sequences` reads such files, and has the same commands.
"""

import argparse
import copy
import http.client
import json
import random
import shlex
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

SECOND = 1_000_000_000
# A Swarm that goes on at once replaces further tasks before it sees the first failure, or does not.
DELAY_S = 4
# How long nothing may change until a command has had its effect, and how long that may take.
QUIET_S = 9
SETTLE_MAX_S = 70
GLOBAL_NODES = 3
# With their weights.
COMMANDS = {
    "good": 3,
    "crash": 4,
    "missing": 3,
    "again": 4,
    "update": 2,
    "force": 1,
    "rollback": 4,
    "scale": 2,
    "config": 1,
    "constraint": 1,
    "kill": 1,
}


@dataclass
class Sequence:
    """A service, and the commands that follow its creation."""

    seed: int
    # 0: the service is global.
    replicas: int
    action: str
    order: str
    commands: list[str]

    def head(self) -> str:
        return f"## {self.seed} {self.replicas} {self.action} {self.order}"


def generate(seed: int) -> Sequence:
    chance = random.Random(seed)
    replicas = chance.choice([0, 1, 2, 2])
    action = chance.choice(["pause", "pause", "rollback", "rollback", "continue"])
    order = chance.choice(["stop-first", "start-first"])
    names = [name for name in COMMANDS if replicas > 0 or name != "scale"]
    commands = chance.choices(names, [COMMANDS[name] for name in names], k=chance.randint(3, 6))
    return Sequence(seed, replicas, action, order, commands)


class Connection(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("docker")
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(120)
        self.sock.connect(self.path)


class Refused(Exception):
    pass


def ask(path: str, method: str, route: str, body: Json | None = None) -> Any:
    connection = Connection(path)
    try:
        text = None if body is None else json.dumps(body)
        connection.request(method, route, text, {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = response.read()
    finally:
        connection.close()
    if response.status >= 400:
        raise Refused(f"{method} {route}: {answer.decode()}")
    return json.loads(answer) if answer else None


class Cluster:
    """All sequences share one look at the services and the containers in each second."""

    def __init__(self, api: str, engines: list[str], image: str) -> None:
        self.api = api
        self.engines = engines
        self.image = image
        self.lock = threading.Lock()
        self.read_at = 0.0
        self.services: dict[str, Json] = {}
        self.containers: list[Json] = []

    def look(self, name: str) -> tuple[Json | None, dict[str, str]]:
        """A service, and the release of each of its running containers."""
        with self.lock:
            if time.monotonic() - self.read_at >= 1:
                self.services = {service["Spec"]["Name"]: service for service in ask(self.api, "GET", "/services")}
                self.containers = [
                    {**one, "Engine": engine} for engine in self.engines for one in ask(engine, "GET", "/containers/json")
                ]
                self.read_at = time.monotonic()
            own = [one for one in self.containers if one["Labels"].get("com.docker.swarm.service.name") == name]
            return self.services.get(name), {one["Id"]: one["Labels"]["release"] for one in own}

    def kill(self, container: str) -> None:
        with self.lock:
            engines = [one["Engine"] for one in self.containers if one["Id"] == container]
        for engine in engines:
            ask(engine, "POST", f"/containers/{container}/kill")


def release(spec: Json | None) -> str:
    return str(spec["TaskTemplate"]["ContainerSpec"]["Labels"]["release"]) if spec else "none"


def task_options(spec: Json) -> list[str]:
    """What a release sets with the same options in `docker service create` and `update`."""
    task = spec["TaskTemplate"]
    program = shlex.join(task["ContainerSpec"]["Command"])
    return ["--no-resolve-image", "--entrypoint", program, "--restart-delay", f"{task['RestartPolicy']['Delay']}ns"]


def create_command(spec: Json) -> list[str]:
    words = ["create", "--name", spec["Name"], "--mode", "global", "--container-label", f"release={release(spec)}"]
    for kind in ("update", "rollback"):
        config = spec[f"{kind.title()}Config"]
        words += [f"--{kind}-delay", f"{config['Delay']}ns", f"--{kind}-monitor", f"{config['Monitor']}ns"]
        words += [f"--{kind}-order", config["Order"], f"--{kind}-failure-action", config["FailureAction"]]
    return [*words, *task_options(spec), spec["TaskTemplate"]["ContainerSpec"]["Image"]]


def update_command(present: Json, spec: Json) -> list[str]:
    def lists(task: Json) -> set[tuple[str, str]]:
        configs = {("config", config["ConfigName"]) for config in task["ContainerSpec"].get("Configs", [])}
        return configs | {("constraint", one) for one in task.get("Placement", {}).get("Constraints", [])}

    old, new = present["TaskTemplate"], spec["TaskTemplate"]
    words = ["update", "--image", new["ContainerSpec"]["Image"], "--container-label-add", f"release={release(spec)}"]
    words += ["--force"] if new["ForceUpdate"] != old["ForceUpdate"] else []
    words += [f"--{kind}-rm={name}" for kind, name in lists(old) - lists(new)]
    words += [f"--{kind}-add={name}" for kind, name in lists(new) - lists(old)]
    return [*words, *task_options(spec), spec["Name"]]


class Player:
    def __init__(self, cluster: Cluster, sequence: Sequence) -> None:
        self.cluster = cluster
        self.sequence = sequence
        self.name = f"sequence{sequence.seed}"
        self.release = "good0"
        self.running: dict[str, str] = {}
        self.configs: list[str] = []
        # The client of the last command, if the service is global.
        self.client: subprocess.Popen[str] | None = None

    def start_client(self, words: list[str]) -> None:
        line = ["docker", "--host", f"unix://{self.cluster.api}", "service", words[0], "--quiet", *words[1:]]
        self.client = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)

    def end_client(self, is_early: bool) -> str:
        """How the client has ended."""
        client, self.client = self.client, None
        if client is None:
            return "none"
        code = client.poll()
        client.kill()
        _, error = client.communicate()
        if code and "paused" not in error:
            raise Refused(f"{client.args!r}: {error}")
        return "waits" if code is None else "early" if code == 0 and is_early else str(code)

    def stack_file(self) -> Json:
        """The spec of the last release, as `docker stack deploy` sends it."""
        sequence = self.sequence
        is_good = self.release.startswith("good")
        image = self.cluster.image
        if self.release.startswith("missing"):
            image = image.split("@")[0] + "-missing"
        container = {
            "Image": image,
            "Command": ["sh", "-c", "trap exit TERM; sleep 9999 & wait" if is_good else "sleep 1; exit 1"],
            "Labels": {"release": self.release},
        }
        # A program that fails in a loop would look different at each moment.
        restart = {"Condition": "any", "Delay": SECOND if is_good else 3_600 * SECOND}
        update = {"Parallelism": 1, "Delay": DELAY_S * SECOND, "Monitor": 5 * SECOND, "Order": sequence.order}
        return {
            "Name": self.name,
            "Mode": {"Replicated": {"Replicas": sequence.replicas}} if sequence.replicas else {"Global": {}},
            "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": restart},
            "UpdateConfig": {**update, "FailureAction": sequence.action},
            "RollbackConfig": {**update, "FailureAction": "pause"},
        }

    def new_config(self, step: int) -> Json:
        name = f"{self.name}-{step}"
        self.configs.append(ask(self.cluster.api, "POST", "/configs/create", {"Name": name, "Data": "eAo="})["ID"])
        file = {"Name": "/config", "UID": "0", "GID": "0", "Mode": 0o444}
        return {"ConfigID": self.configs[-1], "ConfigName": name, "File": file}

    def next_spec(self, command: str, step: int, present: Json) -> Json:
        spec = copy.deepcopy(present)
        task = spec["TaskTemplate"]
        if command in ("good", "crash", "missing"):
            self.release = f"{command}{step}"
        if command in ("good", "crash", "missing", "again"):
            spec = self.stack_file()
            spec["TaskTemplate"]["ForceUpdate"] = task.get("ForceUpdate", 0)
        elif command == "force":
            task["ForceUpdate"] = task.get("ForceUpdate", 0) + 1
        elif command == "scale":
            mode = spec["Mode"]["Replicated"]
            mode["Replicas"] = mode["Replicas"] % 3 + 1
        elif command == "config":
            task["ContainerSpec"]["Configs"] = [self.new_config(step)]
        elif command == "constraint":
            task["Placement"] = {"Constraints": [f"node.hostname!=other{step}"]}
        return spec

    def run(self, command: str, step: int) -> bool:
        """Returns whether the command was accepted."""
        if command == "kill":
            # Tasks of other releases would make the result depend on the choice.
            for container in list(self.running)[: len(set(self.running.values())) == 1]:
                self.cluster.kill(container)
            return True
        service = ask(self.cluster.api, "GET", f"/services/{self.name}")
        spec = self.next_spec(command, step, service["Spec"])
        is_rollback = command == "rollback"
        if not self.sequence.replicas and (service.get("PreviousSpec") or not is_rollback):
            self.start_client(["rollback", self.name] if is_rollback else update_command(service["Spec"], spec))
            return True
        route = f"/services/{self.name}/update?version={service['Version']['Index']}"
        route += "&rollback=previous" if is_rollback else ""
        try:
            ask(self.cluster.api, "POST", route, spec)
        except Refused as refusal:
            if "does not have a previous spec" not in str(refusal):
                raise
            return False
        return True

    def settle(self) -> str:
        """What a user sees when nothing changes any more."""
        begun = changed = time.monotonic()
        seen = None
        # The containers at the end of the client.
        left = None
        while True:
            has_returned = self.client is not None and self.client.poll() is not None
            time.sleep(1)
            service, running = self.cluster.look(self.name)
            if service is None:
                continue
            if has_returned and left is None:
                left = running
            state = (service.get("UpdateStatus") or {}).get("State", "none")
            if seen != (state, running):
                seen = (state, running)
                changed = time.monotonic()
            # A busy engine may take long to start a task.
            wanted = service["Spec"]["Mode"].get("Replicated", {}).get("Replicas", GLOBAL_NODES)
            lacks_task = release(service["Spec"]).startswith("good") and len(running) != wanted
            is_going = state in ("updating", "rollback_started") or lacks_task
            is_quiet = time.monotonic() - changed >= QUIET_S and not is_going
            if is_quiet or time.monotonic() - begun >= SETTLE_MAX_S:
                break

        kept = len(running.keys() & self.running.keys())
        self.running = running
        specs = f"spec={release(service['Spec'])} previous={release(service.get('PreviousSpec'))}"
        line = f"state={state} {specs} running={','.join(sorted(running.values())) or 'none'} kept={kept}"
        return line if self.sequence.replicas else f"{line} client={self.end_client(left not in (None, running))}"

    def play(self) -> list[str]:
        if self.sequence.replicas:
            ask(self.cluster.api, "POST", "/services/create", self.stack_file())
        else:
            self.start_client(create_command(self.stack_file()))
        try:
            lines = [f"create refused=no {self.settle()}"]
            for step, command in enumerate(self.sequence.commands, 1):
                refused = "no" if self.run(command, step) else "yes"
                lines.append(f"{command} refused={refused} {self.settle()}")
            return lines
        finally:
            if self.client:
                self.client.kill()
            ask(self.cluster.api, "DELETE", f"/services/{self.name}")
            for config in self.configs:
                ask(self.cluster.api, "DELETE", f"/configs/{config}")


def read(file: Path) -> dict[str, list[str]]:
    """The lines of each sequence, by its head."""
    parts = file.read_text().split("\n\n") if file.exists() else []
    return {lines[0]: lines[1:] for lines in map(str.splitlines, parts) if lines}


def common(earlier: str, later: str) -> str:
    words = zip(earlier.split(), later.split(), strict=True)
    return " ".join(one if one == other else one.split("=")[0] + "=?" for one, other in words)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--api", required=True, help="the socket for services")
    parser.add_argument("--engine", required=True, action="append", help="the socket of a node's Docker Engine")
    parser.add_argument("--image", required=True)
    parser.add_argument("--at-once", type=int, default=20, help="sequences that run side by side")
    parser.add_argument("seeds", help="FIRST..END, without END")
    parser.add_argument("file", type=Path)
    arguments = parser.parse_args()
    if len(arguments.engine) not in (1, GLOBAL_NODES):
        parser.error(f"name 1 or {GLOBAL_NODES} engines")
    cluster = Cluster(arguments.api, arguments.engine, arguments.image)
    first, end = map(int, arguments.seeds.split(".."))
    recorded = read(arguments.file)

    def play(sequence: Sequence) -> list[str] | None:
        # Services that begin together would load the engine in waves.
        time.sleep(random.uniform(0, QUIET_S))
        try:
            return Player(cluster, sequence).play()
        except (Refused, OSError) as error:
            print(f"sequence {sequence.seed} is left out: {error}", file=sys.stderr)
            return None

    sequences = [generate(seed) for seed in range(first, end)]
    sequences = [one for one in sequences if (one.replicas == 0) == (len(cluster.engines) == GLOBAL_NODES)]
    failures = 0
    with ThreadPoolExecutor(arguments.at_once) as pool:
        for sequence, lines in zip(sequences, pool.map(play, sequences), strict=True):
            if lines is None:
                failures += 1
                continue
            recorded[sequence.head()] = list(map(common, recorded.get(sequence.head(), lines), lines))
            arguments.file.write_text("\n".join("\n".join([head, *steps, ""]) for head, steps in recorded.items()))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
