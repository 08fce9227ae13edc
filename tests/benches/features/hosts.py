"""The rows about the cluster itself, beside a stack: a new host, its upgrade, and a backup."""

import shlex
import subprocess
from pathlib import Path

from .bench import COMMAND, FLOOR, Bench, run
from .effects import require, tasks
from .files import await_listener
from .inputs import Stack
from .stacks import await_known, deploy

BARE_HOST = "root@192.0.2.4"
# sshd gets empty folders for everything that rswarm installs, and an empty home, whose scripts would slow each login.
# Without /run/systemd, rswarm starts its daemon by itself.
SSHD = """hostname h4
for folder in /root /run /var/lib /var/log /usr/local/bin; do mount -t tmpfs none $folder; done
mkdir /run/sshd
exec /usr/sbin/sshd -D -f /dev/null -h "$PWD/key" -o "AuthorizedKeysFile=$PWD/key.pub" -o StrictModes=no -o UsePAM=yes"""
SSH_COPY = "the program through ssh"
# Seconds for which an upgrade watches a host by default.
WATCH = 10


def administration(bench: Bench) -> None:
    stack = Stack(bench)
    deploy(bench, COMMAND, stack)
    await_known(bench)
    add_and_upgrade(bench)
    require(len(tasks(stack.mark)) == bench.size, "all tasks after the upgrade")
    bench.repeat("service ls", FLOOR, lambda: bench.prepare("service ls"), stack.names)
    for number in range(3):
        with bench.timed("swarm backup", COMMAND, "service ls"):
            bench.cli(COMMAND, f"swarm backup --key-file backup.key -o backup{number}")
    bench.cli(COMMAND, "swarm leave --force", 3)
    with bench.timed("swarm init", FLOOR):
        bench.cli(COMMAND, "swarm init --advertise-addr 192.0.2.3", 3)
    bench.cli(COMMAND, "swarm leave --force", 3)
    with bench.timed("swarm restore", COMMAND, "swarm init"):
        bench.cli(COMMAND, "swarm restore --advertise-addr 192.0.2.3 --key-file backup.key backup2", 3)
    require(bench.cli(COMMAND, "service ls", 3).count(f"{stack.name}_") == bench.size, "all services after the restore")


def add_and_upgrade(bench: Bench) -> None:
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key"])
    there = ["nsenter", "--net=/run/netns/h4"]
    subprocess.Popen([*there, "unshare", "--mount", "--uts", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", SSHD], stdout=subprocess.DEVNULL)
    await_listener(there, "0.0.0.0:22")
    login = f"-i key -o BatchMode=yes -o IdentitiesOnly=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile={bench.work}/known"
    ssh = ["ssh", *shlex.split(login), BARE_HOST]
    with bench.timed(SSH_COPY, FLOOR):
        run([*ssh, "cat >/var/lib/copy"], bench.program)
    with bench.timed("swarm add", COMMAND, SSH_COPY):
        bench.cli(COMMAND, f"swarm add {login} {BARE_HOST}")
    require("h4 Ready" in bench.prepare("node ls --format '{{.Hostname}} {{.Status}}'"), "a ready node h4")
    # An upgrade tells programs apart by their digests, and a program ignores bytes after its end.
    Path("next").write_bytes(Path(bench.program).read_bytes() + bench.word().encode())
    Path("next").chmod(0o755)
    with bench.timed("swarm upgrade of one host", COMMAND, SSH_COPY, WATCH):
        bench.cli(COMMAND, f"swarm upgrade {login} --user root --program next h4")
    run([*ssh, f"cmp {bench.work}/next /proc/$(pgrep --oldest --full 'rswarm daemon')/exe"])
