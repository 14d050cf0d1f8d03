"""A network agent, after docs/network-agent.md: routes each address of the network `overlay` to the node that has it.

Run it as root on each node of one IPv4 subnet. In place of a container, the node a.b.c.N gets the address 10.0.9.N.
"""

import json
import subprocess
import time

from gossipd import ERRORS, Cluster, call, follow

NETWORK = "overlay"
# Marks the routes of this program in the kernel.
PROTOCOL = "201"
REPORT_S = 20


def ip(*words: str) -> str:
    return subprocess.run(["ip", *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def attach(cluster: Cluster) -> None:
    number = cluster.me["address"].rpartition(":")[0].rpartition(".")[2]
    address = f"10.0.9.{number}/32"
    ip("address", "replace", address, "dev", "lo")
    call("POST", f"/v1/networks/{NETWORK}/attach")
    call("POST", f"/v1/networks/{NETWORK}/endpoints", {"set": [{"task": f"box.{number}", "addresses": [address]}]})


def wanted_routes(cluster: Cluster, network: str, routes: dict[str, str]) -> dict[str, str]:
    """The gateway of each address on another node. A node that is down keeps its routes: perhaps only its daemon is away."""
    owners, away = cluster.owners(network), cluster.away()
    wanted = {address: gateway for address, gateway in routes.items() if address in owners or gateway in away}
    for address, owner in owners.items():
        if owner and owner["node"] == cluster.me["id"]:
            wanted.pop(address, None)
        elif owner:
            wanted[address] = cluster.tunnel_address(owner)
    return wanted


def run() -> None:
    # The kernel still has the routes of an earlier process.
    routes = {route["dst"]: route["gateway"] for route in json.loads(ip("-json", "route", "show", "proto", PROTOCOL))}
    reported, report_at = 0, 0.0
    for passes, cluster in enumerate(follow()):
        if passes == 0:
            attach(cluster)
        if not (network := cluster.network(NETWORK)):
            continue
        wanted = wanted_routes(cluster, network, routes)
        for address in routes.keys() - wanted.keys():
            print(f"{address} is gone", flush=True)
            ip("route", "delete", address, "proto", PROTOCOL)
        for address, gateway in wanted.items() - routes.items():
            print(f"{address} is at {gateway}", flush=True)
            ip("route", "replace", address, "via", gateway, "proto", PROTOCOL)
        routes = wanted
        if cluster.revision != reported or time.monotonic() >= report_at:
            call("PUT", "/v1/self/applied", {"revision": cluster.revision, "name": "routes"})
            reported, report_at = cluster.revision, time.monotonic() + REPORT_S


if __name__ == "__main__":
    while True:
        try:
            run()
        except ERRORS as error:
            print(f"connecting again: {error}", flush=True)
        time.sleep(0.3)
