"""A stand-in for a container: a sleeping process in a network namespace, and a port that tells the task's name."""

import asyncio
import secrets
import socket
import subprocess
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import system
import wiring

NETWORK, BRIDGE, PORT = "gossipd", "gossipd0", 80
NETWORK_ID = secrets.token_hex(32)


class Container:
    # These exist from the start on.
    process: subprocess.Popen[bytes]
    listener: socket.socket

    def __init__(self, name: str, config: dict[str, Any]) -> None:
        self.id = secrets.token_hex(32)
        self.name = name
        self.slot = name.rpartition(".")[0]  # with the service: `web.3`
        self.service = self.slot.rpartition(".")[0]
        self.config = config
        self.endpoint = config["NetworkingConfig"]["EndpointsConfig"][NETWORK]
        self.interface = wiring.Interface(self.endpoint["IPAMConfig"]["IPv4Address"])
        self.check_interval: float = (config.get("Healthcheck") or {}).get("Interval", 0) / 1e9
        self.state: dict[str, Any] = {"Status": "created", "Running": False, "Pid": 0, "ExitCode": 0}
        self.changing = asyncio.Lock()

    @property
    def runs(self) -> bool:
        return bool(self.state["Running"])

    async def start(self, host_pid: int, gateway: wiring.Interface) -> None:
        self.process = await system.spawn_in_new_network("sleep", "infinity")
        pid = self.process.pid
        link = f"veth{self.id[:8]}"
        await wiring.plug(pid, self.interface, gateway, host_pid, link)
        await wiring.ip(host_pid, [f"link set {link} master {BRIDGE} up", self.interface.as_neighbour(BRIDGE)])
        self.listener = await system.in_network_of(pid, lambda: socket.create_server((self.interface.address, PORT)))
        self.listener.setblocking(False)
        asyncio.get_running_loop().add_reader(self.listener, self.greet)
        self.state.update(Status="running", Running=True, Pid=pid, StartedAt=now())
        if self.check_interval:
            self.state["Health"] = {"Status": "healthy"}

    def greet(self) -> None:
        with suppress(BlockingIOError, ConnectionError):
            client, _ = self.listener.accept()
            with client:
                client.sendall(self.name.encode())

    async def end(self, exit_code: int) -> None:
        """The link goes with the namespace."""
        asyncio.get_running_loop().remove_reader(self.listener)
        self.listener.close()
        await system.kill(self.process)
        self.state.update(Status="exited", Running=False, Pid=0, ExitCode=exit_code, FinishedAt=now())

    def matches(self, filters: dict[str, list[str]]) -> bool:
        """All containers are in the one network, and none has a volume."""
        labels = self.config["Labels"]
        present = {*labels, *(f"{key}={value}" for key, value in labels.items())}
        return present.issuperset(filters.get("label", [])) and "volume" not in filters

    def network_settings(self) -> dict[str, Any]:
        endpoint = self.endpoint | {"NetworkID": NETWORK_ID}
        if not self.runs:
            return {"Networks": {NETWORK: endpoint}}
        endpoint |= {"EndpointID": self.id, "IPAddress": self.interface.address}
        return {"Networks": {NETWORK: endpoint}, "SandboxKey": f"/proc/{self.process.pid}/ns/net"}

    def summary(self) -> dict[str, Any]:
        return {
            "Id": self.id,
            "Names": [f"/{self.name}"],
            "Image": self.config["Image"],
            "Labels": self.config["Labels"],
            "State": self.state["Status"],
            "NetworkSettings": self.network_settings(),
        }

    def details(self) -> dict[str, Any]:
        return {
            "Id": self.id,
            "Name": f"/{self.name}",
            "State": self.state,
            "Config": {"Hostname": self.config.get("Hostname") or self.id[:12], "Labels": self.config["Labels"]},
            "HostConfig": self.config["HostConfig"],
            "NetworkSettings": self.network_settings(),
        }


def now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
