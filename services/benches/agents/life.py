"""Takes a cluster through a deploy, restarts, an update, a lost node, a partition and a drain.

After each step, each slot must have one task, and each published port must answer through each node; during the
partition, on the side of the majority. A step's seconds end when the slots are right for good. A miss is a connection
that had to be tried again after that. A false down: a node that was never cut off has learned that it was down; after
the partition, the minority tells each node so. Without --profile and --config, the daemons probe ten times as slowly.
"""

import asyncio
import itertools
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import report
import wiring
from cluster import Cluster, Service
from host import Host
from meter import Meter

# Longer than the agents wait before they rebalance.
CALM_SECONDS = 6
# All nodes share the processors of one machine. With the usual time-outs, each late ack would start a probe with TLS.
CONFIG = """
profile = "patient"
[protocol]
probe_period_ms = 2000
probe_rtt_min_ms = 1000
probe_rtt_ms = 1500
indirect_probe_timeout_ms = 2000
suspect_timeout_ms = 2000
alone_timeout_ms = 10000
isolated_after_ms = 8000
unresponsive_timeout_ms = 15000
"""


def mix(tasks: int) -> list[Service]:
    """Four large services have 40 % of the tasks. The others are small."""
    sizes = itertools.chain([max(1, tasks // 10)] * 4, itertools.cycle([1, 2, 3, 5, 10]))
    services: list[Service] = []
    while tasks > 0:
        replicas = min(tasks, next(sizes))
        services.append(Service.numbered(len(services), replicas))
        tasks -= replicas
    return services


def load(*hosts: Host) -> int:
    return sum(len(host.engine.running()) for host in hosts)


class Steps:
    def __init__(self, cluster: Cluster, never_cut: list[Host]) -> None:
        self.cluster = cluster
        self.never_cut = never_cut
        self.downs = self.starts = 0
        report.heading("step", "seconds", "starts", "needed", "tasks on a node", "false downs", "misses", "checks")

    @asynccontextmanager
    async def step(self, name: str, needed: int) -> AsyncIterator[None]:
        """Checks the cluster after the block, and prints a row, also if a check fails."""
        began = time.monotonic()
        settled = misses = None
        try:
            yield
            settled = await self.cluster.wait_for(self.cluster.slot_faults, calm=CALM_SECONDS)
            misses = await self.cluster.check_ports()
        finally:
            await self.print_row(name, (settled or time.monotonic()) - began, needed, misses)

    async def print_row(self, name: str, seconds: float, needed: int, misses: int | None) -> None:
        self.cluster.require_processes()
        downs = sum(await asyncio.gather(*(host.metric("gossipd_new_generations_total") for host in self.never_cut)))
        starts = self.cluster.starts()
        loads = [load(host) for host in self.cluster.nodes if host not in self.cluster.drained]
        verdict = ("-", "FAILED") if misses is None else (misses, "ok")
        spread = f"{min(loads)} to {max(loads)}"
        report.row(name, f"{seconds:.1f}", starts - self.starts, needed, spread, downs - self.downs, *verdict)
        self.downs, self.starts = downs, starts


async def disturb(cluster: Cluster, steps: Steps, lost: Host, minority: list[Host]) -> None:
    large = cluster.services["app0"]
    async with steps.step("update", large.replicas):
        await cluster.update(large, "bench:2")
    async with steps.step("lost node", load(lost)):
        cluster.unreachable.add(lost)
        await lost.vanish()
    links = [host.name for host in minority]
    async with steps.step(f"partition: {len(minority)} cut off", load(*minority)):
        cluster.unreachable.update(minority)
        await wiring.cut(links)
    async with steps.step("partition: healed", 0):
        cluster.unreachable.difference_update(minority)
        await wiring.heal(links)
        await cluster.wait_for(cluster.member_faults)
    busiest = max(cluster.nodes[1:], key=load)
    async with steps.step("drain", load(busiest)):
        cluster.drained.add(busiest)
        await cluster.manager.gossipctl("node", "update", "--availability", "drain", busiest.name)


async def run(cluster: Cluster, nodes: int, tasks: int, restart_count: int) -> None:
    began = time.monotonic()
    services, meter = mix(tasks), Meter(cluster)
    await cluster.start(nodes)
    print(f"{nodes} nodes, started in {time.monotonic() - began:.0f} s; {tasks} tasks in {len(services)} services")
    majority = nodes - 1 - max(1, nodes // 10)
    lost, *minority = cluster.hosts[majority:]
    steps = Steps(cluster, cluster.hosts[:majority])
    async with steps.step("deploy", tasks):
        await cluster.deploy(*services)
    async with steps.step("rest", 0):
        rest = await meter.rest()
    async with steps.step("restarts", restart_count):
        restarts = await meter.restarts(restart_count)
    try:
        await disturb(cluster, steps, lost, minority)
    finally:
        cluster.require_processes()
        report.costs("cost", {"mean worker": cluster.nodes[1:], "manager": [cluster.manager]}, rest, restarts)
    print(f"\n{time.monotonic() - began:.0f} s in all; the benchmark's own process took {time.process_time():.0f} s")
