"""Runs commands by each way in one cluster, and prints their times as samples."""

import contextlib
import functools
import json
import os
import random
import re
import shlex
import shutil
import string
import subprocess
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from .console import Console
from .effects import PATIENCE, BenchError, cpu_seconds, require, settle

COMMAND, SOCKET, CONSOLE = "command", "socket", "console"
# The way of a sample that is no row, but only the floor of other rows.
FLOOR = "floor"
# A row that changes nothing is repeated so often, unless it has used this many seconds.
REPEATS, REPEAT_SECONDS = 5, 1.0


@dataclass
class Sample:
    group: str
    system: str
    size: int
    name: str
    way: str
    # Without a time and an error, the program lacks the feature.
    seconds: float | None = None
    cpu: float = 0
    # The name of the sample of this group with which the row is compared if Docker lacks it.
    floor: str = ""
    # The seconds for which the feature waits on purpose.
    wait: float = 0
    error: str = ""


def run(command: list[str], stdin: str = os.devnull, codes: tuple[int, ...] = (0,)) -> str:
    """Runs a command with a file as its input, and returns all that it prints."""
    with open(stdin, "rb") as file:
        ended = subprocess.run(command, stdin=file, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=PATIENCE, check=False)
    output = ended.stdout.decode(errors="replace")
    require(ended.returncode in codes, f"success of {shlex.join(command)[:300]}, but got {ended.returncode}: {output[-400:]}")
    return output


class Bench:
    """The client's side of a cluster. The working folder is `work`, and all processes end with the namespaces."""

    def __init__(self, group: str, system: str, program: str, size: int, seed: str) -> None:
        self.sample = functools.partial(Sample, group, system, size)
        self.program, self.size, self.is_rswarm = program, size, system != "docker"
        self.random = random.Random(f"{seed} {group} {size}")
        self.subnets = 0
        self.work = Path(os.environ["TMPDIR"])
        os.chdir(self.work)
        plugins = Path.home() / ".docker/cli-plugins"
        plugins.mkdir(parents=True)
        for plugin in filter(None, map(shutil.which, ["docker-buildx", "docker-compose"])):
            (plugins / Path(plugin).name).symlink_to(plugin)
        self.clients = [COMMAND, SOCKET] if self.is_rswarm else [SOCKET]
        self.ways = [*self.clients, CONSOLE] if self.is_rswarm else self.clients

    @functools.cached_property
    def console(self) -> Console:
        return Console(self.client(COMMAND))

    def word(self, letters: int = 8) -> str:
        return "".join(self.random.choices(string.ascii_lowercase, k=letters))

    def client(self, way: str, host: int = 1) -> list[str]:
        if way == COMMAND:
            return [self.program, "-H", f"{self.work}/{host}/socket"]
        return ["docker", "-H", f"unix://{self.work}/{host}/docker.sock"]

    def cli(self, way: str, line: str, host: int = 1, stdin: str = os.devnull, codes: tuple[int, ...] = (0,)) -> str:
        return run(self.client(way, host) + shlex.split(line), stdin, codes)

    def prepare(self, line: str) -> str:
        """Runs a command that is no part of a row."""
        return self.cli(self.clients[0], line).strip()

    def has(self, command: str, row: str, *ways: str) -> bool:
        """Tells whether the program knows a command. If an earlier rswarm lacks it, its rows say so."""
        if not self.is_rswarm:
            return False
        is_known = subprocess.run([self.program, *command.split(), "--help"], capture_output=True, check=False).returncode == 0
        for way in () if is_known else ways:
            self.report(self.sample(row, way))
        return is_known

    def report(self, sample: Sample) -> None:
        print(json.dumps(asdict(sample)), flush=True)

    @contextlib.contextmanager
    def timed(self, name: str, way: str, floor: str = "", wait: float = 0, settles: bool = True) -> Iterator[None]:
        """Times its block. A failure ends the group, because later rows need the effect."""
        if way == CONSOLE:
            _ = self.console
        if settles:
            settle()
        # The bench itself is in the cgroup, and polls.
        cpu, began = cpu_seconds() - time.process_time(), time.monotonic()
        try:
            yield
        except (BenchError, OSError, subprocess.TimeoutExpired) as error:
            self.report(self.sample(name, way, error=" ".join(str(error).split())))
            raise
        seconds = time.monotonic() - began
        self.report(self.sample(name, way, seconds, cpu_seconds() - time.process_time() - cpu, floor, wait))

    def repeat(self, name: str, way: str, ask: Callable[[], str], words: Collection[str] = (), floor: str = "", wait: float = 0) -> None:
        """Times something that changes nothing. Its answer must have all the words."""
        end = time.monotonic() + REPEAT_SECONDS
        for number in range(REPEATS):
            try:
                with self.timed(name, way, floor, wait, settles=number == 0):
                    answer = ask()
            except BenchError:
                return
            if missing := set(words) - set(re.findall(r"[A-Za-z0-9]+", answer)):
                self.report(self.sample(name, way, error=f"the answer lacks {len(missing)} words, such as {min(missing)}"))
            if missing or time.monotonic() > end:
                return

    def read(self, name: str, line: str, words: Collection[str], page: str = "", floor: str = "", wait: float = 0) -> None:
        """Times a question by each way. Only a question that Docker lacks names a floor."""
        for way in self.clients:
            if way == COMMAND or not floor:
                self.repeat(name, way, functools.partial(self.cli, way, line), words, floor or "version", wait)
        if page:
            self.page(name, page, words, floor or "version")

    def page(self, name: str, path: str, words: Collection[str], floor: str) -> None:
        if self.is_rswarm:
            self.repeat(name, CONSOLE, lambda: self.console.request(path), words, floor)

    def time_version(self) -> None:
        """Takes the floor of all questions: the start of the program, and one call."""
        self.repeat("version", FLOOR, lambda: self.prepare("version"))
