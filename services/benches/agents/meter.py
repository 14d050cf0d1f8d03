"""Measures what each node uses at rest, and while a task of another node restarts."""

import asyncio
import ctypes
import struct
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from os import sysconf
from pathlib import Path

import system
from cluster import Cluster
from host import Host

# The version, the parent and the name in `struct acct_v3`; see acct(5).
ACCOUNTING_RECORD = struct.Struct("=xB18xI24x16s")
# A rest takes 30 s, the interval at which an agent compares with the kernel.
REST_SAMPLES, SAMPLE_SECONDS = 10, 3
# How long a restart counts after the start of the new container.
AFTERMATH_SECONDS = 1.5


@dataclass(frozen=True)
class Usage:
    seconds: float
    agent_ms: float
    tools_ms: float
    daemon_ms: float
    programs: Counter[str]

    def __sub__(self, earlier: "Usage") -> "Usage":
        return Usage(
            self.seconds - earlier.seconds,
            self.agent_ms - earlier.agent_ms,
            self.tools_ms - earlier.tools_ms,
            self.daemon_ms - earlier.daemon_ms,
            self.programs - earlier.programs,
        )


Samples = dict[Host, list[Usage]]


def own_cpu_ms(pid: int) -> float:
    clock = ctypes.c_int()
    if system.LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) != 0:
        raise ProcessLookupError(pid)
    return time.clock_gettime(clock.value) * 1000


def children_cpu_ms(pid: int) -> float:
    """The kernel tells it in steps of 10 ms."""
    user, kernel = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return (int(user) + int(kernel)) * 1000 / sysconf("SC_CLK_TCK")


def memory_mb(pid: int) -> float:
    """Resident, without the program's file."""
    _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
    return (resident - shared) * sysconf("SC_PAGESIZE") / 1e6


class Meter:
    """Counts programs by process accounting, which holds for this pid namespace only. So there is one meter."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.children: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self.crashes: Counter[str] = Counter()
        path = system.STATE / "accounting"
        self.records = path.open("w+b", buffering=0)
        system.libc("acct", bytes(path))

    def read(self) -> dict[Host, Usage]:
        self.cluster.require_processes()
        for version, parent, name in ACCOUNTING_RECORD.iter_unpack(self.records.read()):
            if version & 0x7F != 3:
                raise RuntimeError("the kernel lacks version 3 of process accounting")
            self.children[parent][name.partition(b"\0")[0].decode()] += 1
        return {host: self.usage(host) for host in self.cluster.nodes}

    def usage(self, host: Host) -> Usage:
        agent, daemon = host.processes["agent"].pid, host.processes["daemon"].pid
        programs = self.children[agent].copy()
        return Usage(time.monotonic(), own_cpu_ms(agent), children_cpu_ms(agent), own_cpu_ms(daemon), programs)

    async def rest(self) -> Samples:
        samples: Samples = defaultdict(list)
        before = self.read()
        for _ in range(REST_SAMPLES):
            await asyncio.sleep(SAMPLE_SECONDS)
            after = self.read()
            for host, usage in after.items():
                samples[host].append(usage - before[host])
            before = after
        return samples

    async def restarts(self, count: int) -> Samples:
        """Lets tasks with published ports crash, one by one. The nodes of the old and the new task give no sample."""
        cluster = self.cluster
        samples: Samples = defaultdict(list)
        for _ in range(count):
            published = [(host, task) for host, task in cluster.tasks() if cluster.services[task.service].port]
            # Slots take turns, so that none looks like a crash loop.
            owner, victim = min(published, key=lambda one: (self.crashes[one[1].slot], one[1].id))
            self.crashes[victim.slot] += 1
            before = self.read()
            await owner.engine.end(victim, 1)
            await cluster.wait_for(cluster.slot_faults, calm=AFTERMATH_SECONDS)
            involved = {owner} | {host for host, task in cluster.tasks() if task.slot == victim.slot}
            for host, usage in self.read().items():
                if host not in involved:
                    samples[host].append(usage - before[host])
        return samples
