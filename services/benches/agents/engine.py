"""A stand-in for the Docker Engine of one host. It has every image and no volume, and health checks pass."""

import asyncio
import json
import random
import re
from collections import deque
from contextlib import closing, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import system
import wiring
from container import BRIDGE, NETWORK, NETWORK_ID, Container

API_VERSION = "1.41"
START_SECONDS = 0.2
EVENTS_KEPT = 256

Filters = dict[str, list[str]]
Answer = tuple[int, bytes]


def answer(status: int, body: object) -> Answer:
    return status, json.dumps(body).encode()


def head(status: int) -> bytes:
    return f"HTTP/1.0 {status} {HTTPStatus(status).phrase}\r\nApi-Version: {API_VERSION}\r\n\r\n".encode()


def event_line(container: Container, action: str, filters: Filters) -> bytes:
    """Empty if the filters exclude the event."""
    if "event" in filters and action.partition(":")[0] not in filters["event"]:
        return b""
    if "container" in filters and {container.id, container.name}.isdisjoint(filters["container"]):
        return b""
    actor = {"ID": container.id, "Attributes": container.config["Labels"]}
    return json.dumps({"Type": "container", "Action": action, "Actor": actor}).encode() + b"\n"


class Engine:
    gateway: wiring.Interface  # exists with the network

    def __init__(self, root: Path, host_pid: int) -> None:
        self.root = root
        self.host_pid = host_pid
        self.containers: dict[str, Container] = {}
        self.network: dict[str, Any] = {}
        self.cached_lists: dict[str, Answer] = {}
        self.events: deque[tuple[Container, str]] = deque(maxlen=EVENTS_KEPT)
        self.subscribers: dict[asyncio.StreamWriter, Filters] = {}
        self.starts = self.lists = self.health_checks = 0
        for folder in "containers", "volumes":
            (root / folder).mkdir(parents=True)
        (root / "volumes/metadata.db").touch()

    def running(self) -> list[Container]:
        return [container for container in self.containers.values() if container.runs]

    async def start(self, container: Container) -> bool:
        async with container.changing:
            if container.runs:
                return False
            await asyncio.sleep(START_SECONDS)
            await container.start(self.host_pid, self.gateway)
        self.starts += 1
        self.changed(container, "start")
        if container.check_interval:
            self.publish(container, "health_status: healthy")
            delay = random.uniform(0, container.check_interval)
            asyncio.get_running_loop().call_later(delay, self.check_health, container)
        return True

    async def end(self, container: Container, exit_code: int) -> bool:
        async with container.changing:
            if not container.runs:
                return False
            await container.end(exit_code)
        self.changed(container, "die")
        return True

    async def stop(self, container: Container) -> bool:
        if container.runs:
            self.publish(container, "kill")
        return await self.end(container, 0)

    def check_health(self, container: Container) -> None:
        if container.runs:
            self.health_checks += 1
            loop = asyncio.get_running_loop()
            self.publish(container, "exec_create: true", "exec_start: true")
            loop.call_later(0.05, self.publish, container, "exec_die")
            loop.call_later(container.check_interval, self.check_health, container)

    def changed(self, container: Container, action: str) -> None:
        self.cached_lists.clear()
        self.publish(container, action)

    def publish(self, container: Container, *actions: str) -> None:
        self.events.extend((container, action) for action in actions)
        for writer, filters in self.subscribers.items():
            writer.writelines(event_line(container, action, filters) for action in actions)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answers the one request of a connection."""
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            request = (await reader.readuntil(b"\r\n\r\n")).decode()
            length = re.search(r"(?i)\ncontent-length: *(\d+)", request)
            body = await reader.readexactly(int(length[1])) if length else b""
            method, target, _ = request.split(" ", 2)
            path, _, parameters = re.sub(r"^/(v[\d.]+/)?", "", target).partition("?")
            query = dict(parse_qsl(parameters))
            filters = json.loads(query.get("filters", "{}"))
            if path == "events" and "until" not in query:
                writer.write(head(200))
                self.subscribers[writer] = filters
                try:
                    await reader.read()
                finally:
                    del self.subscribers[writer]
            else:
                status, content = await self.route([method, *path.split("/")], query, filters, body)
                writer.write(head(status) + content)

    async def route(self, words: list[str], query: dict[str, str], filters: Filters, body: bytes) -> Answer:
        match words:
            case ["GET", "containers", "json"]:
                return self.list_containers(filters, "all" in query)
            case ["POST", "containers", "create"]:
                return self.create_container(query["name"], json.loads(body))
            case [method, "containers", reference, *action] if container := self.find(reference):
                return await self.route_container(container, [method, *action])
            case ["POST", "networks", "create"]:
                return await self.create_network(json.loads(body))
            case [method, "networks", reference] if self.network and reference in (NETWORK, NETWORK_ID):
                return self.remove_network() if method == "DELETE" else self.describe_network()
            case ["GET", "networks"]:
                return answer(200, [self.network] if self.network else [])
            case ["GET", "events"]:
                return 200, b"".join(event_line(*event, filters) for event in self.events)
            case ["GET", "images", *_, "json"]:
                return answer(200, {"Id": f"sha256:{0:064}"})
            case ["GET", "volumes"]:
                return answer(200, {"Volumes": []})
            case ["GET", "info"]:
                return answer(200, {"DockerRootDir": str(self.root)})
            case ["GET", "version"]:
                return answer(200, {"Version": "20.10.24", "ApiVersion": API_VERSION, "MinAPIVersion": "1.12"})
            case [_, "_ping"] | ["POST", "images", "create"]:
                return 200, b""
        return answer(404, {"message": f"the stand-in has nothing for {' '.join(words)}"})

    async def route_container(self, container: Container, words: list[str]) -> Answer:
        match words:
            case ["GET", "json"]:
                return answer(200, container.details())
            case ["POST", "start"]:
                return 204 if await self.start(container) else 304, b""
            case ["POST", "stop"]:
                return 204 if await self.stop(container) else 304, b""
            case ["DELETE"]:
                await self.stop(container)
                self.containers.pop(container.id, None)
                self.changed(container, "destroy")
                return 204, b""
        return answer(501, {"message": f"the stand-in's containers lack {' '.join(words)}"})

    def find(self, reference: str) -> Container | None:
        named = (container for container in self.containers.values() if container.name == reference)
        return self.containers.get(reference) or next(named, None)

    def list_containers(self, filters: Filters, with_ended: bool) -> Answer:
        self.lists += 1
        key = f"{filters} {with_ended}"
        if key not in self.cached_lists:
            containers = self.containers.values() if with_ended else self.running()
            self.cached_lists[key] = answer(200, [one.summary() for one in containers if one.matches(filters)])
        return self.cached_lists[key]

    def create_container(self, name: str, config: dict[str, Any]) -> Answer:
        if self.find(name):
            return answer(409, {"message": f"the container name {name} is already in use"})
        container = Container(name, config)
        self.containers[container.id] = container
        self.changed(container, "create")
        return answer(201, {"Id": container.id})

    async def create_network(self, config: dict[str, Any]) -> Answer:
        [bridge] = json.loads(await system.run("ip", "-json", "link", "show", BRIDGE, beside=self.host_pid))
        self.gateway = wiring.Interface(config["IPAM"]["Config"][0]["Gateway"], bridge["address"])
        self.network = config | {"Id": NETWORK_ID}
        return answer(201, {"Id": NETWORK_ID})

    def describe_network(self) -> Answer:
        members = {
            one.id: {"Name": one.name, "EndpointID": one.id, "IPv4Address": f"{one.interface.address}/24"}
            for one in self.running()
        }
        return answer(200, self.network | {"Containers": members})

    def remove_network(self) -> Answer:
        if self.running():
            return answer(403, {"message": "the network is in use"})
        self.network = {}
        return 204, b""
