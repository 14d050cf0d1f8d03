"""Clients on the private network: of web servers, of a database, and one that reads along."""

import http.client
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from machine import Failure, Machine

# Long, as the machines are emulated. A request for a task that has stopped is refused, or outlasts it.
TIMEOUT_S = 5


def get(machine: Machine, port: int, text: str) -> None:
    connection = http.client.HTTPConnection(machine.address, port, timeout=TIMEOUT_S)
    try:
        connection.request("GET", "/")
        page = connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise Failure(f"{machine.name}:{port}: {error}") from error
    finally:
        connection.close()
    if text not in page:
        raise Failure(f"{machine.name}:{port}: no {text!r} in {page!r}")


def redis(machine: Machine, command: str) -> list[str]:
    """The lines of the answer."""
    try:
        with socket.create_connection((machine.address, 6379), TIMEOUT_S) as connection:
            connection.sendall(f"{command}\r\nQUIT\r\n".encode())
            lines = connection.makefile().read().split()
    except OSError as error:
        raise Failure(f"{command}: {error}") from error
    if len(lines) < 2 or lines[0].startswith("-"):
        raise Failure(f"{command}: {lines}")
    return lines[:-1]


@contextmanager
def repeating(action: Callable[[], None], pause: float) -> Iterator[None]:
    """Repeats an action beside the block."""
    end = threading.Event()

    def repeat() -> None:
        while not end.wait(pause):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        end.set()
        thread.join()


@contextmanager
def no_request_fails(machine: Machine, port: int, text: str, but: int = 0) -> Iterator[None]:
    start, answered, failed = time.monotonic(), 0, list[str]()

    def request() -> None:
        nonlocal answered
        try:
            get(machine, port, text)
            answered += 1
        except Failure as error:
            failed.append(f"after {time.monotonic() - start:.1f} s: {error}")

    with repeating(request, 0.25):
        yield
    count = f"{len(failed)} of {len(failed) + answered} requests through {machine.name} failed"
    if len(failed) > but or not answered:
        raise Failure("\n".join([count, *failed]))
    print(f"   {count}")


@contextmanager
def datagrams(machine: Machine) -> Iterator[bytearray]:
    """Collects the UDP packets from and to a machine."""
    every_protocol, seen = socket.htons(0x0003), bytearray()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, every_protocol) as tap:
        tap.bind((machine.name, 0))
        tap.settimeout(0.2)

        def read() -> None:
            try:
                frame = tap.recv(65536)
            except TimeoutError:
                return
            if frame[12:14] == b"\x08\x00" and frame[23] == socket.IPPROTO_UDP:
                seen.extend(frame)

        with repeating(read, 0):
            yield seen
            time.sleep(0.5)
