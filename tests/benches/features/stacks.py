"""The rows about many services: stack files, Compose projects, charts, and the daily commands beside them."""

import time
from functools import partial

from . import dns
from .bench import COMMAND, CONSOLE, FLOOR, SOCKET, Bench
from .effects import await_tasks, require, tasks, until
from .inputs import IMAGE, SCRIPT, Stack

# Seconds for which a deploy watches new tasks by default.
WATCH = 5


def deploy(bench: Bench, way: str, stack: Stack, source: str = "") -> str:
    """Returns when the tasks run. Docker's own wait takes 5 s for each service in turn, so no client waits."""
    if way == CONSOLE:
        bench.console.deploy(stack.name, stack.text())
    else:
        bench.cli(way, f"stack deploy --detach --resolve-image never -c {source or stack.file()} {stack.name}")
    await_tasks(stack.mark, len(stack.names))
    return ""


def remove(bench: Bench, way: str, stack: Stack) -> None:
    if way == CONSOLE:
        bench.console.submit(f"/stacks/{stack.name}/remove", confirm=stack.name)
    else:
        bench.cli(way, f"stack rm {stack.name}")
    await_tasks(stack.mark, 0)


def container(bench: Bench, service: str) -> str:
    return bench.cli(SOCKET, f"ps -q --filter label=com.docker.swarm.service.name={service}").split()[0]


def await_known(bench: Bench) -> None:
    """Waits until the managers know that all tasks run."""
    counts = partial(bench.prepare, "service ls --format {{.Replicas}}")
    until(lambda: all(len(set(line.split()[0].split("/"))) == 1 for line in counts().splitlines()), "all replicas in `service ls`")


def stack_files(bench: Bench) -> None:
    bench.time_version()
    for way in bench.ways:
        stack = Stack(bench)
        with bench.timed("stack deploy", way, "version"):
            deploy(bench, way, stack)
        await_known(bench)
        if way == bench.ways[0]:
            questions(bench, stack)
            small_changes(bench, stack)
        before, first_mark = tasks(stack.mark), stack.mark
        if way != CONSOLE:
            bench.repeat("stack deploy, unchanged", way, partial(deploy, bench, way, stack), floor="version")
            require(tasks(stack.mark) == before, "that an unchanged deploy keeps all tasks")
        stack.change()
        if way == COMMAND:
            diff = partial(bench.cli, way, f"stack diff -c {stack.file()} {stack.name}", codes=(5,))
            bench.repeat("stack diff", way, diff, stack.names, "service ls")
        if way == CONSOLE:
            bench.repeat("stack diff", way, partial(bench.console.plan, stack.name, stack.text()), stack.names, "service ls")
        with bench.timed("stack deploy, all changed", way, "stack deploy"):
            deploy(bench, way, stack)
            await_tasks(first_mark, 0)
        if way != SOCKET:
            await_known(bench)
            with bench.timed("stack rollback", way, "stack deploy, all changed"):
                if way == CONSOLE:
                    bench.console.submit(f"/stacks/{stack.name}/rollback")
                else:
                    bench.cli(way, f"stack rollback --detach {stack.name}")
                await_tasks(first_mark, bench.size)
                await_tasks(stack.mark, 0)
            stack.mark = first_mark
        await_known(bench)
        with bench.timed("stack rm", way, "stack deploy"):
            remove(bench, way, stack)


def questions(bench: Bench, stack: Stack) -> None:
    name, names, first, nodes = stack.name, stack.names, stack.names[:1], ["h1", "h2", "h3"]
    everything, task = " ".join(f"{name}_{each}" for each in names), container(bench, stack.first)
    bench.read("service ls", "service ls", names, "/services")
    bench.read("stack ls", "stack ls", [name], "/stacks")
    bench.read("stack services", f"stack services {name}", names, f"/stacks/{name}")
    bench.read("stack ps", f"stack ps {name}", names, "/tasks")
    bench.read("node ls", "node ls", nodes, "/nodes")
    bench.read("network ls", "network ls", [name], "/networks")
    bench.read("ps", "ps", first)
    bench.read("service ps of one", f"service ps {stack.first}", first, f"/services/{stack.first}/tasks")
    bench.read("service inspect of one", f"service inspect {stack.first}", [stack.mark], f"/services/{stack.first}/spec")
    bench.read("service inspect of all", f"service inspect {everything}", stack.logged)
    bench.read("inspect of a container", f"inspect {task}", [stack.mark])
    bench.read("service logs of one", f"service logs {stack.first}", stack.logged[:1], f"/services/{stack.first}/logs?download=true")
    bench.read("stack logs --tail 1", f"stack logs --tail 1 {name}", stack.logged, floor="service ls")
    bench.read("exec", f"exec {task} sh -c 'echo $MARK'", [stack.mark])
    bench.read("stats --no-stream", "stats --no-stream", first, wait=1)
    # Docker keeps only its last 256 events, so the newest ones must do.
    bench.read("events", f"events --since 10m --until {time.time():.3f}", [name])
    if bench.has("events --cluster", "events --cluster", COMMAND, CONSOLE):
        bench.read("events --cluster", f"events --cluster --since 10m --until {time.time():.3f}", [name], "/timeline", "service ls")
    bench.read("status", "status", [], floor="service ls")
    bench.page("status", "/", nodes, "service ls")
    if bench.has("capacity", "capacity", COMMAND, CONSOLE):
        # The loss of h1 would stop the first service, which gives the exit code 5.
        bench.repeat("capacity", COMMAND, partial(bench.cli, COMMAND, "capacity", codes=(5,)), nodes + first, "service ls")
        bench.page("capacity", "/capacity", nodes + first, "service ls")
    dns.time_lookups(bench, "services", min(tasks(stack.mark)), names, 1)
    if bench.is_rswarm:
        with bench.timed("an idle second", COMMAND, "version", 1):
            time.sleep(1)


def small_changes(bench: Bench, stack: Stack) -> None:
    """Changes whose cost should not depend on the stack beside them."""
    word = bench.word()
    bench.read("run --rm beside a stack", f"run --rm {IMAGE} sh -c 'echo {word}'", [word])
    for way in bench.clients * 3:
        name, mark, new_mark = bench.word(), bench.word(), bench.word()
        options = f"-d --no-resolve-image --stop-signal KILL --network {stack.name}_default --update-monitor 1ms"
        for row, line, counts in [
            ("create", f"create {options} --name {name} -e MARK={mark} {IMAGE} sh -c '{SCRIPT}'", (1, 0)),
            ("update", f"update -d --no-resolve-image --env-add MARK={new_mark} {name}", (0, 1)),
            ("rm", f"rm {name}", (0, 0)),
        ]:
            with bench.timed(f"service {row} beside a stack", way, "version"):
                bench.cli(way, f"service {line}")
                await_tasks(new_mark, counts[1])
                await_tasks(mark, counts[0])


def shapes(bench: Bench) -> None:
    """Other kinds of stacks, with a plain one as their floor."""
    plain = "a plain stack"
    if bench.is_rswarm:
        stack = Stack(bench)
        with bench.timed(plain, FLOOR):
            deploy(bench, COMMAND, stack)
        remove(bench, COMMAND, stack)
        default_watch(bench, plain)
        chart(bench, plain)
        allow_from(bench, plain)
    for way in bench.clients:
        stack = Stack(bench)
        for name, service in stack.services.items():
            service["networks"] = ["default", name]
            stack.networks[name] = {}
        with bench.timed("stack deploy, a network for each service", way, plain):
            deploy(bench, way, stack)
        await_known(bench)
        require(bench.prepare("network ls").count(f"{stack.name}_") == bench.size + 1, "all networks")
        with bench.timed("stack rm, a network for each service", way, plain):
            remove(bench, way, stack)
        until(partial(lacks_networks, bench, stack), "the removal of all networks")


def lacks_networks(bench: Bench, stack: Stack) -> bool:
    return f"{stack.name}_" not in bench.prepare("network ls")


def default_watch(bench: Bench, floor: str) -> None:
    stack = Stack(bench)
    for service in stack.services.values():
        del service["deploy"]
    with bench.timed("stack deploy, until it returns", COMMAND, floor, WATCH):
        bench.cli(COMMAND, f"stack deploy -q -c {stack.file()} {stack.name}")
    require(len(tasks(stack.mark)) == bench.size, "all tasks when the deploy returns")
    remove(bench, COMMAND, stack)


def chart(bench: Bench, floor: str) -> None:
    stack = Stack(bench)
    folder = stack.chart()
    with bench.timed("chart deploy", COMMAND, floor):
        deploy(bench, COMMAND, stack, folder)
    await_known(bench)
    bench.repeat("chart deploy, unchanged", COMMAND, partial(deploy, bench, COMMAND, stack, folder), floor=floor)
    mark = stack.mark
    stack.change()
    bench.repeat("chart diff", COMMAND, partial(bench.cli, COMMAND, f"stack diff -c {stack.chart()} {stack.name}", codes=(5,)), stack.names, floor)
    stack.mark = mark
    remove(bench, COMMAND, stack)


def allow_from(bench: Bench, floor: str) -> None:
    """Each service admits only the next one."""
    stack = Stack(bench)
    for name, following in zip(stack.names, stack.names[1:] + stack.names[:1], strict=True):
        stack.services[name]["allow_from"] = [following]
    with bench.timed("stack deploy, allow_from on each service", COMMAND, floor):
        deploy(bench, COMMAND, stack)
    await_known(bench)
    bench.prepare(f"exec {stack.first}.1 httpd")

    def connects(name: str) -> bool:
        return "open" in bench.prepare(f"exec {stack.name}_{name}.1 sh -c 'nc -w 1 {stack.names[0]} 80 -e true && echo open; true'").split()

    until(lambda: connects(stack.names[1]), "a connection of the admitted service")
    require(not connects(stack.names[2]), "no connection of another service")
    with bench.timed("stack rm, allow_from on each service", COMMAND, floor):
        remove(bench, COMMAND, stack)


def compose_project(bench: Bench) -> None:
    bench.time_version()
    for way in bench.clients:
        project = Stack(bench, is_project=True)
        compose = f"compose -p {project.name} -f {project.file()}"
        timed, up = partial(bench.timed, way=way, floor="version"), partial(bench.cli, way, f"{compose} up -d")
        with timed("compose up"):
            up()
            await_tasks(project.mark, bench.size)
        before, first_mark = tasks(project.mark), project.mark
        bench.repeat("compose up, unchanged", way, up, floor="version")
        require(tasks(project.mark) == before, "that an unchanged `up` keeps all containers")
        bench.repeat("compose ps", way, partial(bench.cli, way, f"{compose} ps"), project.names, "version")
        bench.repeat("compose logs", way, partial(bench.cli, way, f"{compose} logs"), project.logged, "version")
        project.change(1)
        project.file()
        with timed("compose up, one changed"):
            up()
            await_tasks(project.mark, 1)
        with timed("compose down"):
            bench.cli(way, f"{compose} down")
            await_tasks(first_mark, 0)
            await_tasks(project.mark, 0)
        project = Stack(bench, 1, is_project=True)
        project.services[project.names[0]]["deploy"] = {"replicas": bench.size}
        for row, line, count in [("up", "up -d", bench.size), ("down", "down", 0)]:
            with timed(f"compose {row} of replicas"):
                bench.cli(way, f"compose -p {project.name} -f {project.file()} {line}")
                await_tasks(project.mark, count)
    if bench.is_rswarm:
        project = Stack(bench, is_project=True)
        with bench.timed("compose up", CONSOLE, "version"):
            bench.console.deploy(project.name, project.text(), compose="on")
            await_tasks(project.mark, bench.size)
