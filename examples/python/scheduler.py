"""A scheduler without a leader, after docs/scheduler.md. Run it on each node: scheduler.py [SERVICE=REPLICAS]...

The register `wanted.shop` with the value `replicas=3` asks for the tasks shop.1 to shop.3. On a manager, the arguments
write such registers, unless they exist. Nodes need IPv4 addresses.
"""

import hashlib
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from gossipd import ERRORS, Cluster, Lease, Object, call, follow

# The endpoint which says that this program runs on a node.
PRESENCE = "scheduler"
# Marks the endpoints of this program.
LABEL = "example.scheduler"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
# Schedulers that start together wait for each other. Otherwise the first would take all tasks.
START_S = 1.0


def log(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def registers(cluster: Cluster) -> dict[str, str | None]:
    return {spec["key"]: spec["value"] for spec in cluster.all("specs") if spec["field"] == "register"}


def wanted_tasks(cluster: Cluster) -> list[str]:
    found = (re.fullmatch(r"wanted\.(\S+) replicas=(\d+)", f"{key} {value}") for key, value in registers(cluster).items())
    return sorted(f"{match[1]}.{slot + 1}" for match in found if match for slot in range(int(match[2])))


def decide(cluster: Cluster, running: set[str]) -> set[str]:
    """The tasks that this node should run. Nodes with the same tables compute the same placement."""
    if not cluster.is_trusted:
        return running
    me, members = cluster.me["id"], cluster.all("members")
    keeping = {node["id"] for node in members if node["status"] in ("ready", "suspect") and node["availability"] != "drain"}
    taking = {node["id"] for node in members if node["status"] == "ready" and node["availability"] == "active"}
    endpoints = [entry for entry in cluster.all("endpoints") if LABEL in entry["labels"]]
    taking &= {entry["node"] for entry in endpoints if entry["task"] == PRESENCE}
    tasks = [entry for entry in endpoints if entry["task"] != PRESENCE and entry["node"] in keeping]
    load, mine = Counter(task["node"] for task in tasks), set()
    for name in wanted_tasks(cluster):
        copies = [task for task in tasks if task["task"] == name]
        # A task gives way only to a copy that works: on a lower node id, or anywhere if this node is drained.
        is_replaced = any(copy["state"] == "enabled" and (copy["node"] < me or me not in keeping) for copy in copies)
        if name in running and not is_replaced:
            mine.add(name)
        if not copies and taking:
            chosen = min(taking, key=lambda node: (load[node], hashlib.sha256(f"{name} {node}".encode()).digest()))
            load[chosen] += 1
            if chosen == me:
                mine.add(name)
    return mine


class Task:
    """A process, and its endpoint. The pipe to its input lets it end with this program, also after `kill -9`."""

    def __init__(self, name: str, address: str) -> None:
        command = [sys.executable, "-S", str(Path(__file__).with_name("task.py")), address]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdout
        port = int(self.process.stdout.readline())
        self.endpoint: Object = {
            "service": {"name": name.rpartition(".")[0]},
            "ports": [{"published": port, "target": port, "mode": "host"}],
            "labels": {"gossipd.check": f"tcp://{address}:{port}", "gossipd.check.interval": "500ms"},
        }


class Scheduler:
    def __init__(self, defaults: dict[str, str]) -> None:
        self.defaults = defaults
        self.tasks: dict[str, Task] = {}
        self.leases: dict[str, Lease] = {}
        self.acts_from = time.monotonic() + START_S

    def store_defaults(self, cluster: Cluster) -> None:
        for service, replicas in self.defaults.items():
            if f"wanted.{service}" not in registers(cluster):
                call("PUT", f"/v1/registers/wanted.{service}", {"value": f"replicas={replicas}"})
        self.defaults = {}

    def keep_leases(self) -> None:
        """Forgets each task that has ended or has lost its endpoint, so that it is placed again."""
        if PRESENCE in self.leases and not self.leases[PRESENCE].keep():
            sys.exit(f"the endpoint {PRESENCE} was replaced or removed: does a second scheduler run on this node?")
        for name, task in list(self.tasks.items()):
            if task.process.poll() is not None or (name in self.leases and not self.leases[name].keep()):
                log(f"lost {name}")
                self.tasks.pop(name).process.communicate()

    def start_and_stop(self, cluster: Cluster) -> None:
        mine = decide(cluster, set(self.tasks))
        for name in sorted(self.tasks.keys() - mine):
            log(f"stopping {name}")
            # The task ends with this block, even if the daemon does not answer.
            with self.tasks.pop(name).process:
                call("POST", f"/v1/endpoints/{name}/disable?wait=500ms")
        for name in sorted(mine - self.tasks.keys()):
            log(f"starting {name}")
            self.tasks[name] = Task(name, cluster.me["address"].rpartition(":")[0])

    def announce(self, cluster: Cluster) -> None:
        """Makes the endpoints of this node say what runs here. Those of an earlier process go, too."""
        wanted = {name: task.endpoint for name, task in self.tasks.items()}
        # `drain --wait-empty` would wait for an enabled endpoint.
        wanted[PRESENCE] = {"state": "disabled", "labels": {}}
        listed = {entry["task"] for entry in cluster.all("endpoints") if entry["node"] == cluster.me["id"] and LABEL in entry["labels"]}
        for name in (listed | self.leases.keys()) - wanted.keys():
            call("POST", f"/v1/endpoints/{name}/remove")
            if name in self.leases:
                self.leases.pop(name).stream.close()
        for name in wanted.keys() - self.leases.keys():
            labels = wanted[name]["labels"] | {LABEL: "1", "gossipd.boot": BOOT_ID}
            self.leases[name] = Lease(wanted[name] | {"task": name, "labels": labels})

    def run(self) -> None:
        """Works until the connection to the daemon ends. Tasks outlast that."""
        try:
            for cluster in follow():
                if cluster.is_trusted and cluster.me["role"] == "manager":
                    self.store_defaults(cluster)
                self.keep_leases()
                self.announce(cluster)
                if time.monotonic() >= self.acts_from:
                    self.start_and_stop(cluster)
                    self.announce(cluster)
        except ERRORS as error:
            log(f"connecting again: {error}")


if __name__ == "__main__":
    if not all(re.fullmatch(r"[a-z0-9-]+=\d+", argument) for argument in sys.argv[1:]):
        sys.exit("usage: scheduler.py [SERVICE=REPLICAS]..., such as shop=3")
    scheduler = Scheduler(dict(argument.split("=") for argument in sys.argv[1:]))
    while True:
        scheduler.run()
        time.sleep(0.3)
