#!/usr/bin/env python3
"""Runs real daemons and services agents on one machine, with real tunnels and rules, and stand-ins for Docker.

    run.py --programs target/release life --nodes 50 --tasks 1000   a deploy, an update and failures, with their costs
    run.py --programs target/release crowd 1000 4000                what the tasks of other nodes cost a node
    run.py --programs target/release commands --services 70         everyday commands, also beside an impaired node
    run.py --programs target/debug check                            limits on programs and lists; measures no time

`COMMAND --help` lists the options. Needs root, a kernel with process accounting, util-linux, iproute2, nftables,
iptables and conntrack. Everything runs in new namespaces and in memory, and ends with this process.
Exit code: 1 if a check fails, 2 if the benchmark itself does.
"""

import argparse
import asyncio
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import check
import commands as timed_commands
import crowd
import life
import system
from cluster import CheckFailed, Cluster
from host import Settings


def absolute(path: str) -> Path:
    return Path(path).resolve()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--programs", type=absolute, required=True, metavar="FOLDER",
                        help="has gossipd, gossipctl and gossipctl-service")
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("--profile", help="profile of the daemons, such as wan")
    common.add_argument("--config", type=absolute, metavar="FILE", help="configuration of the daemons")
    common.add_argument("--logs", type=absolute, metavar="FOLDER", help="keep the logs there")
    common.add_argument("--patience", type=float, default=180, metavar="SECONDS", help="limit of each wait (180)")
    common.add_argument("--restarts", type=int, default=7, metavar="N", help="restarts to measure (7)")
    commands = parser.add_subparsers(dest="command", required=True)

    command = commands.add_parser("life", parents=[common], description=life.__doc__)
    command.add_argument("--nodes", type=int, default=50, choices=range(5, 251), metavar="5..250")
    command.add_argument("--tasks", type=int, default=1000)

    command = commands.add_parser("crowd", parents=[common], description=crowd.__doc__)
    command.add_argument("sizes", type=int, nargs="+", metavar="TASKS")
    command.add_argument("--connections", type=int, default=0, metavar="N", help="tracked connections on the worker")
    for phase in "rest", "restarts":
        command.add_argument(f"--perf-{phase}", type=absolute, metavar="FILE",
                             help=f"`perf record` of the worker's agent during the {phase}, into FILE.TASKS")

    command = commands.add_parser("commands", parents=[common], description=timed_commands.__doc__)
    command.add_argument("--services", type=int, default=70, help="the usual size (70)")

    commands.add_parser("check", parents=[common], description=check.__doc__)
    options = parser.parse_args()
    for program in "gossipd", "gossipctl", "gossipctl-service":
        if not (options.programs / program).is_file():
            parser.error(f"{options.programs} has no {program}")
    return options


async def run_command(options: argparse.Namespace) -> None:
    # Threads only wait, for programs and for answers.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))
    config = f'profile = "{options.profile}"\n' if options.profile else ""
    config += options.config.read_text() if options.config else ""
    if not config and options.command == "life":
        config = life.CONFIG
    logs = options.logs or system.STATE / "logs"
    logs.mkdir(parents=True, exist_ok=True)
    cluster = Cluster(Settings(options.programs, config, logs), options.patience)
    match options.command:
        case "life":
            system.take_share_of_engines()
            await life.run(cluster, options.nodes, options.tasks, options.restarts)
        case "crowd":
            profiles = crowd.Profiles(options.perf_rest, options.perf_restarts)
            await crowd.run(cluster, options.sizes, options.restarts, options.connections, profiles)
        case "commands":
            await timed_commands.run(cluster, options.services)
        case "check":
            await check.run(cluster, options.restarts)


def main() -> None:
    options = parse_arguments()
    try:
        system.isolate()
        asyncio.new_event_loop().run_until_complete(run_command(options))
    except CheckFailed as failure:
        print(f"failed: {failure}", file=sys.stderr)
        system.leave(1)
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        system.leave(2)
    system.leave(0)


if __name__ == "__main__":
    main()
