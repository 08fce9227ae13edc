"""The rows about many tasks of one service: rollouts, moves and autoscaling."""

import time
from collections import Counter

from . import dns
from .bench import COMMAND, CONSOLE, FLOOR, Bench
from .effects import await_tasks, require, tasks, until
from .inputs import IMAGE, SCRIPT
from .stacks import await_known

# Seconds that autoscaling may wait: a node reports every 5 s, and the leader checks as often.
REACTION = 10


def create(bench: Bench, way: str, name: str, mark: str, options: str) -> None:
    """All tasks change at once and are not watched, so the rows show work and no waits."""
    at_once = " ".join(f"--{change}-monitor 1ms --{change}-parallelism 0" for change in ["update", "rollback"])
    variables = f"-e MARK={mark} -e WORD=said{name}{{{{.Task.Slot}}}} -e NODE={{{{.Node.Hostname}}}}"
    bench.cli(way, f"service create -d --no-resolve-image --stop-signal KILL --name {name} {at_once} {variables} {options} {IMAGE} sh -c '{SCRIPT}'")


def one_service(bench: Bench) -> None:
    bench.time_version()
    bench.prepare("network create --driver overlay --subnet 10.200.0.0/20 shared")
    for way in bench.clients:
        name, mark = bench.word(), bench.word()
        with bench.timed("service create", way, "version"):
            create(bench, way, name, mark, f"--replicas {bench.size} --network shared")
            await_tasks(mark, bench.size)
        await_known(bench)
        if way == bench.clients[0]:
            logged = [f"said{name}{slot + 1}" for slot in range(bench.size)]
            bench.read("service ps", f"service ps {name}", [str(slot + 1) for slot in range(bench.size)], f"/services/{name}/tasks")
            bench.read("service logs", f"service logs {name}", logged, f"/services/{name}/logs?download=true")
            bench.read("ps beside replicas", "ps", [name])
            bench.read("stats --no-stream beside replicas", "stats --no-stream", [name], wait=1)
            bench.read("status beside replicas", "status", [], floor="version")
            dns.time_lookups(bench, "tasks of a service", min(tasks(mark)), [f"tasks.{name}"], min(bench.size, 20))
        for each in [way, CONSOLE] if way == COMMAND else [way]:
            change(bench, each, name, mark)
            drain(bench, each, name, mark)
        with bench.timed("service rm", way, "service create"):
            bench.cli(way, f"service rm {name}")
            await_tasks(mark, 0)


def change(bench: Bench, way: str, name: str, mark: str) -> None:
    new_mark, client = bench.word(), COMMAND if way == CONSOLE else way
    with bench.timed("service update", client, "service create"):
        bench.cli(client, f"service update -d --no-resolve-image --env-add MARK={new_mark} {name}")
        await_tasks(new_mark, bench.size)
        await_tasks(mark, 0)
    await_known(bench)
    with bench.timed("service rollback", way, "service create"):
        if way == CONSOLE:
            bench.console.submit(f"/services/{name}/rollback")
        else:
            bench.cli(way, f"service rollback -d {name}")
        await_tasks(mark, bench.size)
        await_tasks(new_mark, 0)
    await_known(bench)
    for row, count in [("one more", bench.size + 1), ("one less", bench.size)]:
        with bench.timed(f"service scale, {row}", way, "version"):
            if way == CONSOLE:
                bench.console.submit(f"/services/{name}/scale", replicas=str(count))
            else:
                bench.cli(way, f"service scale -d {name}={count}")
            await_tasks(mark, count)
        await_known(bench)


def drain(bench: Bench, way: str, name: str, mark: str) -> None:
    def is_spread(*nodes: str) -> bool:
        counts = Counter(tasks(mark).values())
        return counts.total() == bench.size and set(counts) == set(nodes)

    node = bench.prepare("node inspect --format {{.ID}} h3")
    until(lambda: is_spread("h1", "h2", "h3"), "tasks on all nodes")
    with bench.timed("node drain", way, "service create"):
        if way == CONSOLE:
            bench.console.submit(f"/nodes/{node}/drain")
        else:
            bench.cli(way, "node drain --wait h3" if way == COMMAND else "node update --availability drain h3")
        until(lambda: is_spread("h1", "h2"), "all tasks on h1 and h2")
    await_known(bench)
    bench.prepare("node update --availability active h3")
    if bench.is_rswarm:
        with bench.timed("service rebalance", COMMAND, "service create"):
            bench.cli(COMMAND, f"service rebalance {name}")
            until(lambda: is_spread("h1", "h2", "h3") and list(tasks(mark).values()).count("h3") >= bench.size // 3, "a third of the tasks on h3")
        await_known(bench)


def autoscale(bench: Bench) -> None:
    """One task gets so busy that the service needs one more replica."""
    name, mark = bench.word(), bench.word()
    create(bench, COMMAND, name, mark, f"--replicas {bench.size - 1} --reserve-cpu 0.001 --limit-cpu 0.02")
    await_known(bench)
    with bench.timed("service scale", FLOOR):
        bench.cli(COMMAND, f"service scale -d {name}={bench.size}")
        await_tasks(mark, bench.size)
    bench.prepare(f"service update -d --no-resolve-image --autoscale min={bench.size},max={bench.size + 1},cpu=5 {name}")
    # The nodes begin to measure only now.
    time.sleep(REACTION)
    require(len(tasks(mark)) == bench.size, "no new replica without load")
    with bench.timed("autoscale, from load to a new replica", COMMAND, "service scale", REACTION):
        bench.cli(COMMAND, f"exec -d {name}.1 sh -c 'while true; do true; done'")
        await_tasks(mark, bench.size + 1)
