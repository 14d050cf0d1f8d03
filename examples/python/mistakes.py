"""Runs copies of the scheduler that each break one rule of the guide. Each copy has to fail within ten seeds.

Needs root, and gossip-sim in PATH. Arguments select mistakes by name.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

# The scenario, a text of scheduler.py, and its replacement.
MISTAKES = {
    "acts-on-any-list": ("alone.toml", "if not cluster.is_trusted:", "if False:"),
    "counts-down-nodes": ("chaos.toml", 'node["status"] in ("ready", "suspect") and ', ""),
    "ignores-drain": ("chaos.toml", ' and node["availability"] != "drain"', ""),
    "ignores-presence": ("chaos.toml", "taking &= ", "_ = "),
    "keeps-both-copies": ("split.toml", 'copy["node"] < me or ', ""),
}


def is_found(name: str) -> bool:
    scenario, right, wrong = MISTAKES[name]
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(Path(__file__).parent, folder, dirs_exist_ok=True)
        copy = Path(folder, "scheduler.py")
        assert copy.read_text().count(right) == 1, right
        copy.write_text(copy.read_text().replace(right, wrong))
        for seed in range(1, 11):
            command = ["gossip-sim", "run", scenario, "--seed", str(seed), "--real", "--allow-program"]
            run = subprocess.run(command, cwd=folder, capture_output=True, text=True)
            if not run.stdout:
                sys.exit(run.stderr)
            verdict = run.stdout.splitlines()[0]
            print(f"{name}, seed {seed}: {verdict}", flush=True)
            if run.returncode == 1:
                return "(bound: " in verdict or "(`allow_" in verdict
    return False


if __name__ == "__main__":
    if not MISTAKES.keys() >= set(sys.argv[1:]):
        sys.exit(f"the mistakes are: {', '.join(MISTAKES)}")
    missed = [name for name in sys.argv[1:] or MISTAKES if not is_found(name)]
    sys.exit(f"not found: {', '.join(missed)}" if missed else 0)
