"""The check of network.toml: packets reach the overlay address of each ready node, and a node that is down keeps its route."""

import errno
import json
import os
import socket
import sys
import time

from gossipd import send

# The agent may be in the middle of a change.
PATIENCE_S = 15


def wrong_route() -> str | None:
    for member in json.load(send("GET", "/v1/members"))["members"]:
        address = "10.0.9." + member["address"].rpartition(":")[0].rpartition(".")[2]
        with socket.socket() as probe:
            probe.settimeout(2)
            result = probe.connect_ex((address, 9))
        # No program listens on the port, so a host that is reached refuses the connection.
        if result == errno.ENETUNREACH or (member["status"] == "ready" and result != errno.ECONNREFUSED):
            return f"{member['hostname']} is {member['status']}, but {address}: {os.strerror(result)}"
    return None


end = time.monotonic() + PATIENCE_S
while (problem := wrong_route()) and time.monotonic() < end:
    time.sleep(0.5)
sys.exit(problem)
