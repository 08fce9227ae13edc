"""The rows about many bytes: builds, pushes and pulls, copies, and long logs."""

import json
import os
import shutil
import subprocess
import time
from pathlib import Path

from .bench import FLOOR, Bench, run
from .effects import await_tasks, require, until
from .inputs import IMAGE, write_folder

REGISTRY = "127.0.0.1:5000"
COPY = "cp -r of the files"
# Lines of the log for each unit of the size.
LINES = 2000


def start_registries(bench: Bench) -> None:
    """h1 and h2 each get a registry on their loopback, with the same files. So h2 can pull what it has never seen."""
    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{bench.work}/registry"}}, "http": {"addr": REGISTRY}}
    Path("registry.yaml").write_text(json.dumps(settings))
    for host in 1, 2:
        there = ["nsenter", f"--net=/run/netns/h{host}"]
        subprocess.Popen([*there, "docker-registry", "serve", "registry.yaml"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        await_listener(there, REGISTRY)


def await_listener(there: list[str], address: str) -> None:
    until(lambda: address in run([*there, "ss", "--listening", "--tcp", "--numeric"]), f"a server at {address}")


def images_and_containers(bench: Bench) -> None:
    start_registries(bench)
    for way in bench.clients:
        # Each way gets files of its own, which no cache has.
        context = Path(bench.word())
        write_folder(bench, context / "files")
        shutil.copytree("image/bin", context / "bin", symlinks=True)
        (context / "bin" / bench.word()).touch()
        (context / "Dockerfile").write_text("FROM scratch\nCOPY bin /bin\nCOPY files /files\nRUN cat /bin/busybox >/copy\n")
        # A builder must read a file again if it was less than 2 s old, because its time might hide a change.
        time.sleep(3)
        with bench.timed(COPY, FLOOR):
            run(["cp", "-r", f"{context}/files", f"{context}-copy"])
        images(bench, way, context)
        streams(bench, way)


def images(bench: Bench, way: str, context: Path) -> None:
    image, name = f"{REGISTRY}/{context}:1", bench.word()
    for row, host, line in [
        ("build", 1, f"build -q -t {image} {context}"),
        ("build, unchanged", 1, f"build -q -t {image} {context}"),
        ("save", 1, f"save -o {context}.tar {image}"),
        ("load", 3, f"load -q -i {context}.tar"),
        ("push", 1, f"push -q {image}"),
        ("pull", 2, f"pull -q {image}"),
    ]:
        with bench.timed(row, way, COPY):
            bench.cli(way, line, host)
    bench.cli(way, f"run --rm --network none --pull never {image} cat /files/{next(context.glob('files/*/*')).relative_to(context / 'files')}", 3)
    bench.cli(way, f"run -d --network none --pull never --name {name} {image} sleep 9000", 2)
    with bench.timed("cp from a container", way, COPY):
        bench.cli(way, f"cp {name}:/files {context}-pulled", 2)
    with bench.timed("cp into a container", way, COPY):
        bench.cli(way, f"cp {context}/files {name}:/added", 2)
    bench.cli(way, f"cp {name}:/added {context}-added", 2)
    for copy in "pulled", "added":
        run(["diff", "--recursive", "--brief", f"{context}/files", f"{context}-{copy}"])


def streams(bench: Bench, way: str) -> None:
    name, count = bench.word(), LINES * bench.size
    lines = "".join(f"line={number} {bench.random.randbytes(bench.random.randint(10, 60)).hex()}\n" for number in range(count))
    Path(name).write_text(lines)
    script = "cat /lines; exec sleep 9000"
    # The log must keep all lines.
    options = f"--network none --log-opt max-size=1g --name {name} -e MARK={name} -v {bench.work}/{name}:/lines:ro"
    with bench.timed("run, until a long log is written", way, "cat of the lines"):
        bench.cli(way, f"run -d {options} {IMAGE} sh -c '{script}'")
        await_tasks(name, 1)
    until(lambda: f"line={count - 1} " in bench.cli(way, f"logs --tail 1 {name}"), "the last line in the log")

    def ask(line: str, wanted: str, stdin: str = os.devnull) -> str:
        require(bench.cli(way, line, stdin=stdin) == wanted, f"the right lines from {line}")
        return ""

    bench.repeat("cat of the lines", FLOOR, lambda: run(["cat", name]))
    last = "".join(lines.splitlines(keepends=True)[-10:])
    bench.repeat("logs", way, lambda: ask(f"logs {name}", lines), floor="cat of the lines")
    bench.repeat("logs --tail 10", way, lambda: ask(f"logs --tail 10 {name}", last), floor="cat of the lines")
    bench.repeat("exec, lines in and out", way, lambda: ask(f"exec -i {name} cat", lines, name), floor="cat of the lines")
