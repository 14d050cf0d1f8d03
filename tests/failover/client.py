"""The database's client: writes rows through DNS and through HAProxy, and watches the primary's name and etcd.

Its argument has the options of libpq. Each line of its output is `TIME KIND VALUE`.
"""

import itertools
import os
import socket
import sys
import threading
import time

import psycopg2

PRIMARY = "primary.pg.service.gossip.internal"
PAUSE = 0.1


def report(kind, value):
    os.write(1, f"{time.time():.3f} {kind} {value}\n".encode())


def write(way, host):
    connection = None
    for number in itertools.count():
        try:
            connection = connection or psycopg2.connect(f"host={host} user=postgres {sys.argv[1]}")
            connection.autocommit = True
            connection.cursor().execute("insert into rows values (%s)", [f"{way}-{number}"])
            report(way, f"{way}-{number}")
        except psycopg2.Error:
            connection = None
            report(way, "failed")
        time.sleep(PAUSE)


def primaries():
    try:
        return ",".join(socket.gethostbyname_ex(PRIMARY)[2])
    except OSError:
        return "none"


def listens(host):
    try:
        socket.create_connection((host, 2379), timeout=0.5).close()
    except OSError:
        return False
    return True


def members():
    return sum(listens(f"10.130.0.{number}") for number in (1, 2, 3))


def watch(kind, look):
    while True:
        report(kind, look())
        time.sleep(PAUSE)


for target, *arguments in [
    (write, "dns", PRIMARY),
    (write, "haproxy", "127.0.0.1"),
    (watch, "primary", primaries),
    (watch, "etcd", members),
]:
    threading.Thread(target=target, args=arguments).start()
