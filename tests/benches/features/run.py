#!/usr/bin/env python3
"""Times each feature through the command, Docker's socket and the console, at two sizes and beside Docker.

Each group of rows gets a new cluster of three managers for each system and size, in namespaces without a way out.
It needs root, busybox-static, docker, docker-compose, docker-buildx, docker-registry, helm and sshd; with dockerd on the PATH, it measures Docker too.
It prints a Markdown table. The exit code is 1 if a row has failed, and 2 if a row is slower than Docker or grows more than 12 times.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import time
from dataclasses import asdict
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))
sys.dont_write_bytecode = True

from features import files, hosts, replicas, stacks, table
from features.bench import Bench, Sample

GROUPS = {
    "stacks": stacks.stack_files,
    "shapes": stacks.shapes,
    "compose": stacks.compose_project,
    "replicas": replicas.one_service,
    "autoscale": replicas.autoscale,
    "files": files.images_and_containers,
    "hosts": hosts.administration,
}
WITHOUT_PEER = {"autoscale", "hosts"}


def measure_inside(group: str, system: str, program: str, size: str, seed: str) -> None:
    """Runs a group in the cluster that cluster.sh has formed. Each sample is a line of JSON on the standard output."""
    GROUPS[group](Bench(group, system, program, int(size), seed))


def measure(group: str, system: str, program: str, size: int, seed: int) -> list[Sample]:
    """Runs a group in a new cluster, which ends with it."""
    began = time.monotonic()
    cluster = [str(HERE.parents[2] / ".ci/apart"), "bash", str(HERE / "cluster.sh"), "docker" if system == "docker" else "rswarm"]
    inside = [sys.executable, str(HERE / "run.py"), "--inside", group, system, program, str(size), str(seed)]
    ended = subprocess.run(cluster + inside, env=os.environ | {"RSWARM": program}, stdout=subprocess.PIPE, text=True, check=False)
    samples = [Sample(**json.loads(line)) for line in ended.stdout.splitlines()]
    if ended.returncode:
        samples.append(Sample(group, system, size, f"the rest of the group {group}", "command", error="the group ended early"))
    print(f"{group}, {system}, size {size}: {time.monotonic() - began:.0f} s", file=sys.stderr)
    return samples


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the rswarm to measure")
    parser.add_argument("old", type=Path, nargs="?", help="an earlier rswarm, which is measured in turn with it")
    parser.add_argument("--only", nargs="+", choices=GROUPS, default=list(GROUPS), metavar="GROUP", help=f"choose among {', '.join(GROUPS)}")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="draw the inputs with this number (default: a new one)")
    parser.add_argument("--small", type=int, default=10, choices=range(3, 21), metavar="3..20", help="set the small size (default: 10)")
    parser.add_argument("--rounds", type=int, default=1, help="repeat everything, and report the medians (default: 1)")
    parser.add_argument("--no-docker", action="store_true", help="leave Docker out")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the rows and all samples to this file")
    options = parser.parse_args()
    if os.geteuid():
        parser.error("run it as root")
    systems = {name: str(path.resolve()) for name, path in [("rswarm", options.program), ("old", options.old)] if path}
    if not options.no_docker and shutil.which("dockerd"):
        systems["docker"] = "dockerd"
    versions = {name: subprocess.check_output([program, "--version"], text=True).strip() for name, program in systems.items()}
    sizes, samples = (options.small, 10 * options.small), []
    for number in range(options.rounds):
        for group in options.only:
            for size in sizes:
                # No system is always the first.
                for system, program in list(systems.items())[:: -1 if number % 2 else 1]:
                    if system != "docker" or group not in WITHOUT_PEER:
                        samples += measure(group, system, program, size, options.seed)
    rows = table.rows(samples, sizes)
    print(f"Seed {options.seed}, sizes {sizes[0]} and {sizes[1]}. " + "; ".join(f"{name}: {text}" for name, text in versions.items()) + ".\n")
    print(table.markdown(rows, with_old=bool(options.old)))
    failures = [sample for sample in samples if sample.error]
    for sample in failures:
        print(f"- failed: {sample.name} ({sample.system}, {sample.way}, size {sample.size}): {sample.error}")
    if options.json:
        lists = {"rows": [asdict(row) for row in rows], "samples": [asdict(sample) for sample in samples]}
        options.json.write_text(json.dumps({"seed": options.seed, "sizes": sizes, "versions": versions} | lists, indent=1))
    return 1 if any(sample.system != "old" for sample in failures) else 2 if any(row.marks for row in rows) else 0


if __name__ == "__main__":
    if sys.argv[1:2] == ["--inside"]:
        measure_inside(*sys.argv[2:])
    else:
        sys.exit(main())
