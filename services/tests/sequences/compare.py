#!/usr/bin/env python3
"""Compares two recordings of `play.py`, and explains each difference by a row of docs/swarm-differences.md.

    compare.py SWARM GOSSIPD >recorded.txt

Prints the recording of the Swarm. A value that gossipd does not share becomes `VALUE>OTHER:DIFFERENCE`. The counts, and the differences
without an explanation, go to standard error. Ends with 1 if there is such a difference.
"""

import sys
from collections import Counter
from pathlib import Path

from play import read

# What the manual says about each difference.
DIFFERENCES = {
    "no-update": "a write replaces no task",
    "retry": "a paused update is tried again",
    "image": "an old task stops only when its successor has its image",
    "order": "an update begins with the first slot",
    "delay": "the slot starts at once",
    "last-good": "a write follows an unfinished update",
}
UNEXPLAINED = "unexplained"
# These commands may leave the tasks as they are.
REPEATS = ("again", "update", "scale", "constraint")

Step = dict[str, str]


def parse(line: str) -> Step:
    command, *words = line.split()
    return {"command": command, **dict(word.split("=") for word in words)}


def tasks(step: Step) -> int:
    return step["running"].count("good")


def cause(key: str, swarm: Step, here: Step, before: Step) -> str | None:
    """The difference that shows in a value of this step. `before`: the step before it, on gossipd."""
    command = here["command"]
    is_retry = command in REPEATS and before["state"].endswith("paused")
    is_missing = command == "missing" or here["spec"].startswith("missing")
    is_missing |= command == "again" and before["last"] == "missing"
    if is_retry and key in ("state", "previous", "running", "kept"):
        return "retry"
    if key == "previous" and before["state"] in ("paused", "updating") and here[key] == before["previous"]:
        return "last-good"
    if key == "state" and (command, swarm[key], here[key]) == ("rollback", "rollback_completed", "none"):
        return "no-update"
    if key == "state" and swarm[key] == "none" and here[key] == "completed" and command in REPEATS:
        return "no-update"
    if is_missing and (key in ("running", "kept") or key == "state" and here[key] in ("updating", "rollback_paused")):
        return "image"
    is_rolled_back = swarm["state"] == here["state"] == "rollback_completed" and command in ("crash", "again")
    if is_rolled_back and key in ("running", "kept") and tasks(swarm) < tasks(here):
        return "delay"
    if key in ("running", "kept") and before["state"].endswith("paused") and here["state"].endswith("paused"):
        return "order"
    return None


def consequence(key: str, here: Step, earlier: dict[str, str]) -> str | None:
    """The difference that a value inherits. `earlier`: the differences of the step before, by key."""
    is_write = here["command"] != "kill" and here["refused"] == "no"
    sources = ["spec"]
    if key in ("running", "kept"):
        sources.append("running")
    if here["command"] == "rollback":
        sources.append("previous")
    if not is_write:
        sources.append(key)
    return next((earlier[source] for source in sources if source in earlier), None)


def annotate(swarm_lines: list[str], own_lines: list[str], counts: Counter[str]) -> list[str]:
    lines = []
    before = {"state": "none", "last": "good"}
    earlier: dict[str, str] = {}
    for swarm, here in zip(map(parse, swarm_lines), map(parse, own_lines), strict=True):
        words = [swarm.pop("command")]
        found = {}
        for key, value in swarm.items():
            if key == "client" and "state" in found and value not in ("?", here[key]):
                # The client acts on the state that it reads.
                found[key] = found["state"]
            elif value not in ("?", here[key]):
                found[key] = cause(key, swarm, here, before) or consequence(key, here, earlier) or UNEXPLAINED
            words.append(f"{key}={value}>{here[key]}:{found[key]}" if key in found else f"{key}={value}")
        counts.update({*found.values(), "steps"})
        lines.append(" ".join(words))
        earlier = found
        is_release = here["command"] in ("good", "crash", "missing")
        before = {**here, "last": here["command"] if is_release else before["last"]}
    return lines


def main() -> int:
    if len(sys.argv) != 3:
        print(__doc__, file=sys.stderr)
        return 2
    swarm, own = (read(Path(name)) for name in sys.argv[1:])
    print("Recorded on a Docker Swarm by play.py, and compared by compare.py.")
    for name, sentence in DIFFERENCES.items():
        print(f"# {name}: {sentence}")
    counts: Counter[str] = Counter()
    for head in (head for head in swarm if head in own):
        text = "\n".join([head, *annotate(swarm[head], own[head], counts)])
        print(f"\n{text}")
        counts["sequences"] += 1
        if UNEXPLAINED in text:
            counts["sequences with unexplained steps"] += 1
            print(f"{text}\n", file=sys.stderr)
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())), file=sys.stderr)
    return 1 if counts[UNEXPLAINED] else 0


if __name__ == "__main__":
    sys.exit(main())
