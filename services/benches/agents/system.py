"""Namespaces and processes."""

import asyncio
import ctypes
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn, TypeVar

STATE = Path("/run/bench")
CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x20000000, 0x40000000
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None, use_errno=True)

Result = TypeVar("Result")


def libc(function: str, *arguments: int | bytes) -> None:
    if getattr(LIBC, function)(*arguments) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"{function}: {os.strerror(error)}")


def isolate() -> None:
    """Returns as the first process of new namespaces. The original process waits for it."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    libc("unshare", CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET)
    if child := os.fork():
        leave(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
    for arguments in "--make-rprivate /", "-t proc proc /proc", "-t tmpfs -o mode=755 run /run":
        subprocess.run(["mount", "--no-mtab", *arguments.split()], check=True)
    STATE.mkdir()
    disable_ipv6()
    set_network_option("ipv4/ip_forward", 1)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))


def leave(code: int) -> NoReturn:
    """Needs no cleanup: with the first process, the kernel ends all others and frees the namespaces."""
    sys.stdout.flush()
    os._exit(code)


def set_network_option(name: str, value: int) -> None:
    """Only for options that each network namespace has for itself."""
    Path("/proc/sys/net", name).write_text(str(value))


def disable_ipv6() -> None:
    if Path("/proc/sys/net/ipv6").exists():
        set_network_option("ipv6/conf/default/disable_ipv6", 1)


async def in_network_of(pid: int, work: Callable[[], Result]) -> Result:
    """Works in another thread: the main one stays in its namespace, which others find by its pid."""
    def visit() -> Result:
        with open("/proc/self/ns/net") as home, open(f"/proc/{pid}/ns/net") as other:
            libc("setns", other.fileno(), CLONE_NEWNET)
            try:
                return work()
            finally:
                libc("setns", home.fileno(), CLONE_NEWNET)

    return await asyncio.to_thread(visit)


async def spawn_in_new_network(*command: str | Path) -> subprocess.Popen[bytes]:
    def work() -> subprocess.Popen[bytes]:
        libc("unshare", CLONE_NEWNET)
        disable_ipv6()
        return subprocess.Popen(command, stdin=subprocess.DEVNULL)

    return await in_network_of(os.getpid(), work)


async def run(*command: str | Path, stdin: str = "", beside: int | None = None) -> str:
    """Returns the output of a program. `beside`: it runs in the network namespace of this process."""
    def work() -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)

    done = await in_network_of(beside or os.getpid(), work)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr}{stdin}")
    return done.stdout.strip()


async def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    await asyncio.to_thread(process.wait)


def take_share_of_engines() -> None:
    """Raises the priority of this process, and not that of its children.

    It plays the engines of all nodes. With the share of a single process, it answers too late for the agents, which
    then move their tasks again and again.
    """
    os.sched_setscheduler(0, os.SCHED_OTHER | os.SCHED_RESET_ON_FORK, os.sched_param(0))
    os.setpriority(os.PRIO_PROCESS, 0, -20)
