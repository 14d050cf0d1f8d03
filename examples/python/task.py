"""The task of the example: greets each connection to an address. Prints its port, and ends with its standard input."""

import select
import socket
import sys

with socket.create_server((sys.argv[1], 0)) as server:
    print(server.getsockname()[1], flush=True)
    while sys.stdin not in select.select([server, sys.stdin], [], [])[0]:
        try:
            with server.accept()[0] as client:
                client.sendall(f"hello from {socket.gethostname()}\n".encode())
        except OSError:
            pass  # The client has gone.
