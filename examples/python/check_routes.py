"""The check of network.toml: packets reach the overlay address of each ready node, and other nodes have no route."""

import errno
import json
import os
import socket
import sys

from gossipd import send

for member in json.load(send("GET", "/v1/members"))["members"]:
    address = "10.0.9." + member["address"].rpartition(":")[0].rpartition(".")[2]
    with socket.socket() as probe:
        probe.settimeout(5)
        result = probe.connect_ex((address, 9))
    # No program listens on the port, so a host that is reached refuses the connection.
    if result != (errno.ECONNREFUSED if member["status"] == "ready" else errno.ENETUNREACH):
        sys.exit(f"{member['hostname']} is {member['status']}, but {address}: {os.strerror(result)}")
