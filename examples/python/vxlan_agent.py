"""An overlay network with VXLAN, after docs/network-agent.md. Network namespaces stand for containers.

Run it as root on each node: `vxlan_agent.py 10.0.9.0/24 2` keeps two containers on each. The container with the address A is the
namespace `box-A`. The kernel has all state, so containers and their traffic outlast this program and the daemon.
"""

import ipaddress
import json
import random
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from gossipd import ERRORS, Cluster, Object, call, follow

NETWORK = "overlay"
BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
REPORT_S = 20


class Entry(NamedTuple):
    """Where the packets for an address on another node go."""

    mac: str
    tunnel_address: str


def sh(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


# ---- the tunnel ----


def make_tunnel() -> None:
    """The device learns nothing from packets, and answers ARP from its neighbour entries. VXLAN takes 50 bytes of each packet."""
    if not Path("/sys/class/net/ov-tunnel").exists():
        sh("""ip link add ov-bridge up type bridge
              ip link add ov-tunnel mtu 1450 master ov-bridge up type vxlan id 9 dstport 4789 nolearning proxy
              bridge link set dev ov-tunnel learning off""")


def read_entries() -> dict[str, Entry]:
    tunnels = {row["mac"]: row["dst"] for row in json.loads(sh("bridge -json fdb show dev ov-tunnel")) if "dst" in row}
    neighbours = json.loads(sh("ip -4 -json neighbour show dev ov-tunnel nud permanent"))
    return {row["dst"]: Entry(row["lladdr"], tunnels[row["lladdr"]]) for row in neighbours if row["lladdr"] in tunnels}


def wanted_entries(cluster: Cluster, owners: dict[str, Object | None], entries: dict[str, Entry]) -> dict[str, Entry]:
    """An entry stays until its endpoint is gone, or another endpoint owns the address. The status of its node does not end it."""
    away = cluster.away()
    wanted = {address: entry for address, entry in entries.items() if address in owners or entry.tunnel_address in away}
    for address, owner in owners.items():
        if owner and owner["node"] == cluster.me["id"]:
            wanted.pop(address, None)
        elif owner and owner["mac"]:
            wanted[address] = Entry(owner["mac"], cluster.tunnel_address(owner))
    return wanted


def change_entries(entries: dict[str, Entry], wanted: dict[str, Entry]) -> None:
    for address in entries.keys() - wanted.keys():
        print(f"{address} is gone", flush=True)
        sh(f"ip neighbour delete {address} dev ov-tunnel")
    for mac in {entry.mac for entry in entries.values()} - {entry.mac for entry in wanted.values()}:
        sh(f"bridge fdb delete {mac} dev ov-tunnel self")
    for address, (mac, tunnel_address) in wanted.items() - entries.items():
        print(f"{address} is at {tunnel_address}", flush=True)
        sh(f"""bridge fdb replace {mac} dev ov-tunnel self dst {tunnel_address}
               ip neighbour replace {address} lladdr {mac} dev ov-tunnel nud permanent""")


# ---- the containers ----


def mac_of(address: str) -> str:
    """The address decides the MAC, so the ARP caches of other containers stay right when the address moves."""
    return "02:42:" + ipaddress.IPv4Address(address).packed.hex(":")


def device_of(address: str) -> str:
    return "ov-" + ipaddress.IPv4Address(address).packed.hex()


def read_containers() -> set[str]:
    return {name.name.removeprefix("box-") for name in Path("/run/netns").glob("box-*")}


def start_container(address: str, prefix: int) -> None:
    print(f"starting {address}", flush=True)
    sh(f"""ip netns add box-{address}
           ip link add {device_of(address)} mtu 1450 master ov-bridge up type veth peer eth0 netns box-{address}
           ip -netns box-{address} address add {address}/{prefix} dev eth0
           ip -netns box-{address} link set eth0 address {mac_of(address)} mtu 1450 up""")


def stop_container(address: str) -> None:
    print(f"stopping {address}: another endpoint owns the address", flush=True)
    sh(f"ip link delete {device_of(address)}; ip netns delete box-{address}")


def keep_containers(subnet: ipaddress.IPv4Network, count: int, foreign: set[str], used: set[str]) -> set[str]:
    """Replaces the containers that have lost their addresses, and starts the missing ones. Returns all that run."""
    running = read_containers()
    for address in running & foreign:
        stop_container(address)
    running -= foreign

    if len(running) < count:
        # Hosts that all take the lowest free address take the same one.
        free = sorted({str(address) for address in subnet.hosts()} - used - running)
        for address in random.sample(free, min(count - len(running), len(free))):
            start_container(address, subnet.prefixlen)
            running.add(address)
    return running


def announce(running: set[str], prefix: int) -> None:
    """An endpoint that is written again keeps its address. After a reboot, the daemon disables those with the label."""
    endpoints = [
        {"task": f"box-{address}", "addresses": [f"{address}/{prefix}"], "mac": mac_of(address), "labels": {"gossipd.boot": BOOT}}
        for address in running
    ]
    call("PUT", f"/v1/networks/{NETWORK}/endpoints", {"endpoints": endpoints})


# ---- the loop ----


def run(subnet: ipaddress.IPv4Network, count: int) -> None:
    call("POST", f"/v1/networks/{NETWORK}/attach")
    entries = read_entries()
    announced: set[str] | None = None
    reported, report_at = 0, 0.0
    for cluster in follow():
        if not (network := cluster.network(NETWORK)):
            continue
        owners = cluster.owners(network)
        wanted = wanted_entries(cluster, owners, entries)
        change_entries(entries, wanted)
        entries = wanted

        foreign = {address for address, owner in owners.items() if owner and owner["node"] != cluster.me["id"]}
        running = keep_containers(subnet, count, foreign, owners.keys() | entries.keys())
        if running != announced:
            announce(running, subnet.prefixlen)
            announced = running

        if cluster.revision != reported or time.monotonic() >= report_at:
            call("PUT", "/v1/self/applied", {"revision": cluster.revision, "name": "vxlan"})
            reported, report_at = cluster.revision, time.monotonic() + REPORT_S


if __name__ == "__main__":
    make_tunnel()
    while True:
        try:
            run(ipaddress.IPv4Network(sys.argv[1]), int(sys.argv[2]))
        except ERRORS as error:
            print(f"connecting again: {error}", flush=True)
        time.sleep(0.3)
