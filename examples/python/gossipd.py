"""What the examples need of gossipd's API: requests, leases, and tables that follow the event stream."""

import http.client
import json
import os
import select
import socket
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

Object = dict[str, Any]
# The daemon is away, or has refused a request.
ERRORS = (OSError, ValueError, http.client.HTTPException)
KEYS = {
    "members": ["id"],
    "specs": ["node", "field", "key"],
    "networks": ["network", "node"],
    "endpoints": ["network", "node", "id"],
    "conflicts": ["network", "address"],
}


def connect() -> socket.socket:
    daemon = socket.socket(socket.AF_UNIX)
    daemon.settimeout(30)
    daemon.connect(os.environ.get("GOSSIPD_SOCKET", "/run/gossipd/gossipd.sock"))
    return daemon


def send(method: str, path: str, body: Object | None = None) -> http.client.HTTPResponse:
    """Sends a request. Closing the response closes the connection."""
    connection = http.client.HTTPConnection("gossipd")
    with connect() as connection.sock:
        connection.request(method, path, json.dumps(body) if body else None)
        response = connection.getresponse()
    # The endpoint to disable or remove may be gone already. The answer is 409 if other nodes have a task of that name.
    if response.status >= 300 and not (response.status in (404, 409) and path.startswith("/v1/endpoints/")):
        raise OSError(f"{method} {path}: {response.read().decode()}")
    return response


def call(method: str, path: str, body: Object | None = None) -> None:
    with send(method, path, body) as response:
        response.read()


class Lease:
    """An endpoint in the network `host` that ends 2 s after this program."""

    def __init__(self, endpoint: Object) -> None:
        self.body = json.dumps({"network": "host", "endpoints": [endpoint], "grace": "2s"})
        self.take("/v1/lease")

    def take(self, path: str) -> None:
        stream, received = connect(), b""
        stream.sendall(f"POST {path} HTTP/1.0\r\nContent-Length: {len(self.body)}\r\n\r\n{self.body}".encode())
        while b'"type":"leased"' not in received:
            if not (more := stream.recv(65536)):
                raise ConnectionError(f"POST {path}: {received.decode()}")
            received += more
        self.stream, self.received = stream, received

    def keep(self) -> bool:
        """Renews the lease after a restart of the daemon. False: another request has replaced or removed the endpoint."""
        while b'"type":"superseded"' not in self.received:
            if not select.select([self.stream], [], [], 0)[0]:
                return True
            if more := self.stream.recv(65536):
                self.received = self.received.rpartition(b"\n")[2] + more
            else:
                # Unlike /v1/lease, this route keeps an operator's disable.
                self.take("/v1/lease/renew")
        return False


class Cluster:
    """What the local daemon lists."""

    def __init__(self) -> None:
        self.tables: dict[str, dict[tuple[Any, ...], Object]] = defaultdict(dict)
        self.revision = 0
        self.is_synced = self.is_trusted = False

    def all(self, topic: str) -> list[Object]:
        return list(self.tables[topic].values())

    @property
    def me(self) -> Object:
        return next(member for member in self.all("members") if member["self"])

    def network(self, name: str) -> str | None:
        """The id of a network, once this node is attached to it and can trust its endpoints."""
        for row in self.all("networks"):
            # The network `host` has no field `complete`.
            if self.is_trusted and (row["name"], row["node"]) == (name, self.me["id"]) and row.get("complete", True):
                return str(row["network"])
        return None

    def owners(self, network: str) -> dict[str, Object | None]:
        """The endpoint that owns each address in use. None: a service owns it, or the line about its conflict is still to come."""
        owners: dict[str, Object | None] = {}
        for endpoint in self.all("endpoints"):
            for address in (cidr.partition("/")[0] for cidr in endpoint["addresses"] if endpoint["network"] == network):
                owners[address] = None if address in owners else endpoint
        for conflict in self.all("conflicts"):
            if conflict["network"] == network:
                first = None if conflict["services"] else conflict["endpoints"][0]
                owners[conflict["address"]] = first and self.tables["endpoints"].get((network, first["node"], first["id"]))
        return owners

    def tunnel_address(self, endpoint: Object) -> str:
        return str(self.tables["networks"][endpoint["network"], endpoint["node"]]["data_path_addr"])

    def away(self) -> set[str]:
        """The data-path addresses of the members that are suspect or down. A daemon that has started since may lack their endpoints."""
        return {member["data_path_addr"] for member in self.all("members") if member["status"] in ("suspect", "down")}

    def apply(self, line: Object) -> None:
        if line["type"] in ("item", "change") and line["topic"] in KEYS:
            table, new = self.tables[line["topic"]], line.get("value") or line["new"]
            key = tuple((new or line["old"]).get(field) for field in KEYS[line["topic"]])
            if new:
                table[key] = new
            else:
                table.pop(key, None)
        elif line["type"] in ("synced", "view"):
            self.is_synced |= line["type"] == "synced"
            self.is_trusted = line["joined"] and not line["isolated"]
        self.revision = line.get("revision", self.revision)


def follow() -> Iterator[Cluster]:
    """Yields the cluster after changes, and every second. Raises an error when the stream ends."""
    cluster, rest = Cluster(), b""
    with connect() as stream:
        # With HTTP/1.0, plain lines follow the header.
        stream.sendall(b"GET /v1/watch?heartbeat=1s HTTP/1.0\r\nHost: gossipd\r\n\r\n")
        while received := stream.recv(65536):
            *lines, rest = (rest + received).split(b"\n")
            for line in lines:
                if line.startswith(b"{"):
                    cluster.apply(json.loads(line))
            # While lines wait, the tables tell the past.
            if cluster.is_synced and not select.select([stream], [], [], 0)[0]:
                yield cluster
    raise ConnectionError(f"the stream has ended {rest.decode()}")
