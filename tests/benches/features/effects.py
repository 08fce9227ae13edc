"""Asks the kernel what runs and how much CPU it takes, so that no system reports on itself."""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

# Seconds after which a command or a wait fails.
PATIENCE = 180


class BenchError(Exception):
    """A command has failed, or has not had its effect."""


def require(holds: object, claim: str) -> None:
    if not holds:
        raise BenchError(f"expected {claim}")


def until(look: Callable[[], object], claim: str) -> None:
    began = time.monotonic()
    while not look():
        waited = time.monotonic() - began
        require(waited < PATIENCE, f"{claim} within {PATIENCE} s")
        # The pause adds at most 3 % to a longer wait, and leaves the CPUs to the daemons.
        time.sleep(max(0.003, waited / 33))


def tasks(mark: str) -> dict[int, str]:
    """Returns the processes of the tasks whose variable MARK has this value, each with its variable NODE."""
    found = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # A process may end in between.
        with contextlib.suppress(OSError), open(f"/proc/{pid}/cmdline", "rb", buffering=0) as command:
            if command.read(6) == b"sleep\0":
                variables = dict(pair.partition("=")[::2] for pair in Path(f"/proc/{pid}/environ").read_text().split("\0"))
                if variables.get("MARK") == mark:
                    found[int(pid)] = variables.get("NODE", "")
    return found


def await_tasks(mark: str, count: int) -> None:
    until(lambda: len(tasks(mark)) == count, f"{count} tasks with the mark {mark}")


def cpu_seconds() -> float:
    """Returns the CPU time of all daemons, containers and clients. `.ci/apart` has mounted their cgroup as the root."""
    version_1 = Path("/sys/fs/cgroup/cpuacct/cpuacct.usage")
    if version_1.exists():
        return int(version_1.read_text()) / 1e9
    return int(Path("/sys/fs/cgroup/cpu.stat").read_text().split()[1]) / 1e6


def settle() -> None:
    """Waits until the work of the last command has ended, but at most 5 s."""
    for _ in range(50):
        before = cpu_seconds()
        time.sleep(0.1)
        if cpu_seconds() - before < 0.02:
            return
