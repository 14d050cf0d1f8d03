"""Measures a worker and a manager with ten tasks each, beside many tasks of other nodes.

Those tasks are only records, with full histories, on daemons without agents. The tasks that restart are on a third
node with an agent.
"""

import asyncio
import itertools
import json
import secrets
import signal
import socket
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from ipaddress import IPv4Address, IPv4Interface
from pathlib import Path
from typing import Any

import report
import system
from cluster import CheckFailed, Cluster, Service
from host import Host
from meter import Meter

TASKS_OF_HOST, REPLICAS, ENDED_OF_SLOT = 250, 10, 4
TASK_LABEL = "gossipd.task"
ENDPOINTS_AT_ONCE = 500
CALM_SECONDS = 6

Endpoint = dict[str, Any]


@dataclass(frozen=True)
class Profiles:
    rest: Path | None
    restarts: Path | None


class Crowd:
    def __init__(self, cluster: Cluster, real: list[Endpoint]) -> None:
        """`real`: the endpoints of the agents. A task with a published port is the pattern for the crowd."""
        self.cluster = cluster
        self.tasks = 0
        self.numbers = itertools.count()
        self.pattern = next(one for one in real if one["service"] and one["ports"] and one["state"] == "enabled")
        taken = [IPv4Interface(one["addresses"][0]).network for one in real if one["task"] == "gateway"]
        pool = taken[0].supernet(new_prefix=16)
        self.free_subnets = [subnet for subnet in pool.subnets(new_prefix=24) if subnet not in taken]

    async def grow_to(self, size: int) -> None:
        shares = [min(TASKS_OF_HOST, size - done) for done in range(self.tasks, size, TASKS_OF_HOST)]
        hosts = await self.cluster.add_daemons(len(shares))
        plans = {host: self.plan(host, share) for host, share in zip(hosts, shares, strict=True)}
        # All services come first: each change takes longer once the tasks are there.
        await self.cluster.create(*(service for services in plans.values() for service in services))
        stored = {one["Spec"]["Name"]: one for one in await self.cluster.manager.docker("/services")}
        for host, services in plans.items():
            await self.publish(host, services, stored)
        self.tasks = size
        await self.cluster.wait_for(self.faults)

    def plan(self, host: Host, tasks: int) -> list[Service]:
        sizes = [min(REPLICAS, tasks - done) for done in range(0, tasks, REPLICAS)]
        return [Service.numbered(next(self.numbers), replicas, host) for replicas in sizes]

    async def publish(self, host: Host, services: list[Service], stored: dict[str, Any]) -> None:
        """Writes the endpoints that an agent would. `stored`: what the manager says of each service."""
        gateway, *addresses = [f"{address}/24" for address in self.free_subnets.pop().hosts()]
        endpoints: list[Endpoint] = [
            {"task": "gateway", "state": "disabled", "addresses": [gateway]},
            {"task": "worker", "state": "disabled"},
        ]
        for service in services:
            for slot in range(1, service.replicas + 1):
                endpoints += self.slot_endpoints(service, stored[service.name], slot, addresses.pop())
        await host.api("/networks/ingress/attach", {})
        for first in range(0, len(endpoints), ENDPOINTS_AT_ONCE):
            await host.api("/networks/ingress/endpoints", {"set": endpoints[first:first + ENDPOINTS_AT_ONCE]})

    def slot_endpoints(self, service: Service, stored: dict[str, Any], slot: int, address: str) -> list[Endpoint]:
        """A running task, and one failed task for each of the hours before."""
        version = round(datetime.fromisoformat(stored["CreatedAt"]).timestamp() * 1000)
        labels = self.pattern["labels"]

        def endpoint(hours_ago: int, **fields: object) -> Endpoint:
            at_ms = version - hours_ago * 3_600_000
            record = json.loads(labels[TASK_LABEL]) | fields
            record.update(slot=slot, version=version, at_ms=at_ms, created_ms=at_ms, container=secrets.token_hex(32))
            return {
                "task": f"{service.name}.{slot}.{secrets.randbits(100):025x}",
                "service": {"id": stored["ID"], "name": service.name},
                "labels": labels | {TASK_LABEL: json.dumps(record, separators=(",", ":"))},
            }

        ports = [port | {"published": service.port} for port in self.pattern["ports"] if service.port]
        failure = {"state": "failed", "failures": 1, "exit_code": 1, "error": "task: non-zero exit (1)"}
        ended = [endpoint(1 + age, served_ms=3_600_000, **failure) for age in range(ENDED_OF_SLOT)]
        running = endpoint(0, state="running") | {"addresses": [address], "ports": ports}
        return [running, *(one | {"state": "disabled"} for one in ended)]

    async def faults(self) -> list[str]:
        services = await self.cluster.manager.docker("/services?status=true")
        listed = sum(service["ServiceStatus"]["RunningTasks"] for service in services)
        expected = self.tasks + len(self.cluster.tasks())
        return [] if listed == expected else [f"the manager lists {listed} running tasks, not {expected}"]


def track_connections(count: int) -> None:
    """Opens and closes TCP connections within the present network namespace, which then tracks them for a day."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        system.set_network_option("netfilter/nf_conntrack_tcp_timeout_time_wait", 86_400)
        for number in range(count):
            source = str(IPv4Address("127.1.0.0") + number)
            with socket.create_connection(server.getsockname(), 5, (source, 0)):
                accepted, _ = server.accept()
                accepted.close()


@asynccontextmanager
async def profiled(host: Host, file: Path | None, size: int) -> AsyncIterator[None]:
    if file is None:
        yield
        return
    perf = await asyncio.create_subprocess_exec(
        "perf", "record", "--quiet", "--no-buildid-cache", "--event=cpu-clock", "--freq=999",
        "--call-graph=dwarf,32768", f"--pid={host.processes['agent'].pid}", f"--output={file}.{size}",
        stdin=subprocess.DEVNULL,
    )
    yield
    if perf.returncode is not None:
        raise RuntimeError(f"perf has ended early, with {perf.returncode}")
    perf.send_signal(signal.SIGINT)
    await perf.wait()


async def run(cluster: Cluster, sizes: list[int], restart_count: int, connections: int, profiles: Profiles) -> None:
    meter = Meter(cluster)
    await cluster.start(3)
    manager, worker, third = cluster.nodes
    await cluster.deploy(
        Service("on-manager", REPLICAS, "own", only_on=manager),
        Service("on-worker", REPLICAS, "own", only_on=worker),
        Service("crashing", REPLICAS, "own", port=9000, only_on=third),
    )
    await cluster.wait_for(cluster.slot_faults, calm=2)
    await cluster.check_ports()
    crowd = Crowd(cluster, (await manager.api("/endpoints"))["endpoints"])
    await system.in_network_of(worker.pid, lambda: track_connections(connections))
    for size in sorted(sizes):
        await crowd.grow_to(size)
        await cluster.wait_for(cluster.slot_faults, calm=CALM_SECONDS)
        async with profiled(worker, profiles.rest, size):
            rest = await meter.rest()
        async with profiled(worker, profiles.restarts, size):
            restarts = await meter.restarts(restart_count)
        tracked = int(await system.run("conntrack", "--count", beside=worker.pid))
        title = f"beside {size} tasks; the worker tracks {tracked} connections"
        report.costs(title, {"worker": [worker], "manager": [manager]}, rest, restarts)
        if tracked < connections:
            raise CheckFailed(f"the worker should track {connections} connections")
        await cluster.wait_for(crowd.faults)
        await cluster.check_ports()
