"""Times everyday commands of gossipctl and of Docker's API, at a usual size and at ten times that.

Three nodes are measured healthy, beside a worker whose disk is full, and beside a broken link between that worker and the manager.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from statistics import median

import report
import system
from cluster import CheckFailed, Cluster, Service
from host import Host, request

ROUNDS = 7
PARALLEL = 8
REGISTERED_PER_SERVICE = 4

Command = Callable[[int], Awaitable[object]]
Times = dict[str, float]


def commands(cluster: Cluster, tag: str) -> dict[str, Command]:
    """Each command gets the number of its round. The later ones undo the earlier ones."""
    manager, worker = cluster.manager, cluster.hosts[1]

    def service(number: int) -> Service:
        return Service(f"timed-{tag}-{number}", 0, "stack0")

    def ctl(host: Host, line: str) -> Command:
        return lambda number: host.gossipctl(*line.format(number).split())

    async def remove(number: int) -> None:
        socket = manager.folder / "docker.sock"
        await asyncio.to_thread(request, socket, f"/services/{service(number).name}", None, "DELETE")

    async def in_parallel(number: int) -> None:
        numbers = range(100 + number * PARALLEL, 100 + (number + 1) * PARALLEL)
        await asyncio.gather(*(cluster.create(service(one)) for one in numbers))
        await asyncio.gather(*map(remove, numbers))

    async def disable_and_enable(_: int) -> None:
        await manager.gossipctl("endpoint", "disable", "--service", "site")
        await manager.gossipctl("endpoint", "enable", "--service", "site")

    async def drain_and_activate(_: int) -> None:
        await manager.gossipctl("node", "drain", worker.name)
        await manager.gossipctl("node", "activate", worker.name)

    return {
        "`members`": ctl(manager, "members"),
        "`endpoint ls`": ctl(manager, "endpoint ls"),
        "`endpoint services`": ctl(manager, "endpoint services"),
        "`GET /v1/status/services`": lambda _: manager.api("/status/services"),
        "`render --once`": ctl(manager, "render --template nginx --output - --once"),
        "`endpoint add --wait`": ctl(manager, "endpoint add new{} --port 81 --wait"),
        "`endpoint rm`": ctl(manager, "endpoint rm new{}"),
        "`endpoint disable`, `enable`": disable_and_enable,
        "`node drain`, `activate`": drain_and_activate,
        "Docker: list services": lambda _: manager.docker("/services?status=true"),
        "Docker: list tasks": lambda _: manager.docker("/tasks"),
        "Docker: create a service": lambda number: cluster.create(service(number)),
        "Docker: update it": lambda number: cluster.update(service(number), "bench:2"),
        "Docker: remove it": remove,
        f"Docker: create and remove {PARALLEL} at once": in_parallel,
    }


async def measure(cluster: Cluster, tag: str) -> Times:
    times: Times = {}
    for name, command in commands(cluster, tag).items():
        samples = []
        for number in range(ROUNDS):
            begun = time.monotonic()
            await command(number)
            samples.append(1000 * (time.monotonic() - begun))
        times[name] = median(samples)
    return times


async def grow_to(cluster: Cluster, count: int, present: int) -> None:
    """Docker services without tasks, and registered services on the manager."""
    await cluster.create(*(Service(f"idle-{number * 7919:x}", 0, "stack0") for number in range(present, count)))
    ports = [{"published": 8000, "target": 8000, "mode": "host"}]
    names = [f"api-{number * 104729:x}" for number in range(count * REGISTERED_PER_SERVICE)]
    endpoints = [{"service": {"name": name}, "task": name, "ports": ports} for name in names]
    await cluster.manager.api("/networks/host/endpoints", {"set": endpoints, "wait": "30s"})


async def wait_for_finding(cluster: Cluster, code: str, is_expected: bool) -> None:
    async def faults() -> list[str]:
        if code == "members-storage":
            # A disk counts as full from the first write that fails, and until one succeeds.
            fill = [{"name": f"fill-{time.time_ns()}-{number}", "value": "x" * 500} for number in range(20)]
            await cluster.manager.api("/registers", {"registers": fill})
        findings = (await cluster.manager.api("/status"))["findings"]
        is_listed = any(finding["code"] == code for finding in findings)
        return [] if is_listed == is_expected else [f"the finding {code} is not {is_expected}"]

    await cluster.wait_for(faults)


async def beside_broken_link(cluster: Cluster, tag: str) -> Times:
    ends = f"{{ {cluster.manager.name}, {cluster.hosts[2].name} }}"
    rule = f"chain forward {{ type filter hook forward priority 0; iif {ends} oif {ends} drop; }}"
    await system.run("nft", "-f", "-", stdin=f"table ip broken {{ {rule}\n}}")
    await wait_for_finding(cluster, "link-broken", True)
    times = await measure(cluster, tag)
    await system.run("nft", "delete table ip broken")
    await wait_for_finding(cluster, "link-broken", False)
    return times


async def beside_full_disk(cluster: Cluster, tag: str) -> Times:
    """A limit on the size of files stands for the full disk."""
    pid = str(cluster.hosts[2].processes["daemon"].pid)
    await system.run("prlimit", "--pid", pid, "--fsize=4096:")
    await wait_for_finding(cluster, "members-storage", True)
    times = await measure(cluster, tag)
    await system.run("prlimit", "--pid", pid, "--fsize=unlimited:")
    await wait_for_finding(cluster, "members-storage", False)
    return times


async def run(cluster: Cluster, services: int) -> None:
    if services < 1:
        raise CheckFailed("--services must be 1 or more")
    await cluster.start(3)
    for host in cluster.hosts:
        await host.gossipctl("endpoint", "add", "site", "--port", "80", "--wait")

    columns: dict[str, Times] = {}
    for present, count in (0, services), (services, 10 * services):
        await grow_to(cluster, count, present)
        columns[f"{count} services"] = await measure(cluster, f"well{count}")
        columns[f"{count}, full disk"] = await beside_full_disk(cluster, f"full{count}")
        columns[f"{count}, broken link"] = await beside_broken_link(cluster, f"cut{count}")

    report.heading(f"ms, medians of {ROUNDS}", *columns)
    for name in commands(cluster, ""):
        report.row(name, *(f"{times[name]:.0f}" for times in columns.values()))
