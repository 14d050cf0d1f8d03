"""The probe of vxlan.toml: no container has lost its address, and the containers of each host that answers a ping answer each ping.

`probe_pings.py 2` expects two containers on each host. It remembers them in /run, so it goes on while its daemon is away.
"""

import json
import random
import subprocess
import sys
import time
from pathlib import Path

from gossipd import ERRORS, send

HOSTS = Path("/run/probe-hosts.json")
BIRTHS = Path("/run/probe-births.json")
# Two containers that start within this time can choose one address, and then one of them has to give way.
YOUNG_S = 3


def containers_by_host() -> dict[str, list[str]]:
    """The addresses of the enabled endpoints on each member, by its data-path address."""
    try:
        members = json.load(send("GET", "/v1/members"))["members"]
        endpoints = json.load(send("GET", "/v1/endpoints?network=overlay&state=enabled"))["endpoints"]
        rows = json.load(send("GET", "/v1/networks/overlay"))["nodes"]
        if any(row.get("complete") for row in rows):
            hosts = {
                member["data_path_addr"]: [one["addresses"][0].partition("/")[0] for one in endpoints if one["node"] == member["id"]]
                for member in members
                if member["status"] != "left"
            }
            HOSTS.write_text(json.dumps(hosts))
    except ERRORS:
        pass
    return dict(json.loads(HOSTS.read_text())) if HOSTS.exists() else {}


def lost_containers(running: list[str]) -> list[str]:
    """The containers that have ended after their first seconds. They stay lost for all later probes."""
    seen: dict[str, list[float]] = json.loads(BIRTHS.read_text()) if BIRTHS.exists() else {}
    for name in running:
        seen[name] = [seen.get(name, [time.monotonic()])[0], time.monotonic()]
    BIRTHS.write_text(json.dumps(seen))
    return [name for name, (first, last) in seen.items() if name not in running and last - first > YOUNG_S]


def ping(address: str, *prefix: str) -> "subprocess.Popen[str]":
    return subprocess.Popen([*prefix, "ping", "-nq", "-c10", "-i0.2", "-W1", address], stdout=subprocess.PIPE, text=True)


def is_answered(pinging: "subprocess.Popen[str]") -> bool:
    return " 10 received" in pinging.communicate()[0]


def problems(count: int) -> list[str]:
    running = [name.name for name in Path("/run/netns").glob("box-*")]
    found = [f"{name} has lost its address" for name in lost_containers(running)]
    hosts = containers_by_host()
    if not running or not hosts:
        return [*found, "this host has no container in the network"]

    source = random.choice(running)
    to_hosts = {host: ping(host) for host in hosts}
    targets = {address for addresses in hosts.values() for address in addresses if f"box-{address}" != source}
    to_containers = {address: ping(address, "nsenter", f"--net=/run/netns/{source}") for address in targets}
    silent = {address for address, pinging in to_containers.items() if not is_answered(pinging)}
    for host in [host for host, pinging in to_hosts.items() if is_answered(pinging)]:
        found += [f"{source} has lost pings to {address} on {host}" for address in hosts[host] if address in silent]
        if len(hosts[host]) != count:
            found.append(f"{host} has {len(hosts[host])} of {count} containers")
    return found


if __name__ == "__main__":
    sys.exit("; ".join(problems(int(sys.argv[1]))) or None)
