"""Prints measurements as Markdown."""

from collections import Counter
from collections.abc import Mapping
from statistics import fmean, median

from host import Host
from meter import Samples, Usage, memory_mb

Figures = dict[str, float]


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def heading(*titles: str) -> None:
    print()
    row(*titles)
    row(*["---"] * len(titles))


def by_name(programs: Mapping[str, float]) -> str:
    return ", ".join(f"{name} {round(count, 1):g}" for name, count in sorted(programs.items())) or "none"


def median_programs(samples: list[Usage]) -> Counter[str]:
    return sorted((one.programs for one in samples), key=Counter.total)[(len(samples) - 1) // 2]


def rest_figures(rest: list[Usage]) -> Figures:
    seconds = sum(one.seconds for one in rest)
    return {
        "at rest: agent, % of a core": sum(one.agent_ms for one in rest) / seconds / 10,
        "at rest: its tools, % of a core": sum(one.tools_ms for one in rest) / seconds / 10,
        "at rest: daemon, % of a core": sum(one.daemon_ms for one in rest) / seconds / 10,
        "at rest: programs a minute": sum(one.programs.total() for one in rest) / seconds * 60,
    }


def restart_figures(rest: list[Usage], restarts: list[Usage]) -> Figures:
    """Medians leave out the periodic work of the agent, in the restarts and in the rest that is subtracted."""
    agent_rate = median(one.agent_ms / one.seconds for one in rest)
    daemon_rate = median(one.daemon_ms / one.seconds for one in rest)
    agent = median(one.agent_ms - agent_rate * one.seconds for one in restarts)
    daemon = median(one.daemon_ms - daemon_rate * one.seconds for one in restarts)
    programs = median_programs(restarts).total()
    # The times of tools are too coarse for a median.
    tools = fmean(one.tools_ms for one in restarts if one.programs.total() <= programs)
    return {
        "a restart elsewhere: agent, ms beyond rest": agent,
        "a restart elsewhere: its tools, ms": tools,
        "a restart elsewhere: daemon, ms beyond rest": daemon,
        "a restart elsewhere: in all, ms": agent + tools + daemon,
        "a restart elsewhere: programs": programs,
    }


def mean(figures: list[Figures]) -> Figures:
    names = dict.fromkeys(name for one in figures for name in one)
    return {name: fmean(one.get(name, 0) for one in figures) for name in names}


def column(hosts: list[Host], rest: Samples, restarts: Samples) -> dict[str, str]:
    bystanders = [host for host in hosts if host in restarts]
    figures = mean([rest_figures(rest[host]) for host in hosts])
    figures |= mean([restart_figures(rest[host], restarts[host]) for host in bystanders])
    cells = {name: f"{value:.2f}" if "%" in name else f"{value:.1f}" for name, value in figures.items()}
    if bystanders:
        cells["these programs"] = by_name(mean([dict(median_programs(restarts[host])) for host in bystanders]))
    for role in "agent", "daemon":
        cells[f"memory at the end: {role}, MB"] = f"{fmean(memory_mb(host.processes[role].pid) for host in hosts):.1f}"
    return cells


def costs(title: str, groups: dict[str, list[Host]], rest: Samples, restarts: Samples) -> None:
    """One column for the mean host of each group."""
    columns = [column(hosts, rest, restarts) for hosts in groups.values()]
    heading(title, *groups)
    for name in max(columns, key=len):
        row(name, *(cells.get(name, "-") for cells in columns))
