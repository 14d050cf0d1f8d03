"""The links between namespaces. That of the benchmark is the router of all hosts, and their client.

Neighbour entries are permanent, as the kernel has room for only 1,024 dynamic ones in all namespaces together.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass, field

import system


@dataclass(frozen=True)
class Interface:
    address: str
    mac: str = field(default_factory=lambda: "02:" + os.urandom(5).hex(":"))

    def as_neighbour(self, link: str) -> str:
        return f"neigh replace {self.address} lladdr {self.mac} dev {link} nud permanent"


async def ip(pid: int, commands: Iterable[str]) -> None:
    await system.run("ip", "-batch", "-", stdin="\n".join(commands), beside=pid)


async def plug(pid: int, own: Interface, gateway: Interface, outer_pid: int, outer_link: str) -> None:
    """Gives the namespace of a process its only link. The caller sets up the outer end."""
    await ip(pid, [
        "link set lo up",
        f"link add eth0 address {own.mac} up type veth peer name {outer_link} netns {outer_pid}",
        f"address add {own.address}/24 dev eth0",
        f"route add default via {gateway.address}",
        gateway.as_neighbour("eth0"),
    ])


async def plug_into_router(pid: int, link: str, own: Interface, router: Interface) -> None:
    await plug(pid, own, router, os.getpid(), link)
    await ip(os.getpid(), [
        f"link set {link} address {router.mac} up",
        f"address add {router.address}/24 dev {link}",
        own.as_neighbour(link),
    ])


async def cut(links: list[str]) -> None:
    """Drops all packets between these links of the router and the others, until `heal` with the same links."""
    side = "{ " + ", ".join(links) + " }"
    await system.run("nft", "-f", "-", stdin=f"""
        table ip cut_{links[0]} {{
            chain forward {{
                type filter hook forward priority 0
                iif {side} oif != {side} drop
                oif {side} iif != {side} drop
            }}
        }}
    """)


async def heal(links: list[str]) -> None:
    await system.run("nft", f"delete table ip cut_{links[0]}")
