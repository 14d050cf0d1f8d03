"""Checks on three nodes that an agent does little for what does not concern it. It counts, so any build will do."""

import asyncio
import math
import time
from collections import Counter

import report
from cluster import CheckFailed, Cluster, Service
from host import Host
from meter import Meter

PROGRAMS_MAX = 0
# Seconds between the periodic lists of containers: of the runner, and for attached containers.
LIST_INTERVALS = 1, 5
WATCH_SECONDS = 9.5


def judge(what: str, count: int, limit: int) -> bool:
    holds = count <= limit
    report.row(what, count, limit, "ok" if holds else "FAILED")
    return holds


async def lists_are_periodic(host: Host) -> bool:
    engine = host.engine
    began, lists, checks = time.monotonic(), engine.lists, engine.health_checks
    await asyncio.sleep(WATCH_SECONDS)
    seconds = time.monotonic() - began
    # Of each kind, one list may have been under way at the beginning.
    limit = sum(math.ceil(seconds / interval) + 1 for interval in LIST_INTERVALS)
    what = f"{host.name}: lists of containers during {engine.health_checks - checks} health checks"
    return judge(what, engine.lists - lists, limit)


async def run(cluster: Cluster, restart_count: int) -> None:
    meter = Meter(cluster)
    await cluster.start(3)
    manager, worker, third = cluster.nodes
    await cluster.deploy(
        Service("checked", 3, "stack", only_on=worker, check_interval=0.5),
        Service("crashing", restart_count, "stack", port=9000, only_on=third),
    )
    await cluster.wait_for(cluster.slot_faults, calm=3)
    await cluster.check_ports()
    report.heading("what", "count", "limit", "check")
    results = [await lists_are_periodic(worker)]
    restarts = await meter.restarts(restart_count)
    for host in manager, worker:
        if not meter.read()[host].programs:
            raise CheckFailed(f"no program of {host.name} was counted, not even at its start")
        # The ports below show that the node has reacted.
        programs = sorted((one.programs for one in restarts[host]), key=Counter.total)
        usual = programs[len(programs) // 2]
        what = f"{host.name}: programs for a restart elsewhere, median ({report.by_name(usual)})"
        results.append(judge(what, usual.total(), PROGRAMS_MAX))
    await cluster.check_ports()
    if not all(results):
        raise CheckFailed("an agent does more than it needs to")
