#!/usr/bin/env bash
# Measures what an operator waits for on five hosts, with default settings, until each command returns. Three hosts are managers, and all
# run tasks. They, a registry and the clients are network namespaces without a way out, each with a link of 1 Gbit/s.
# Prints the version, then a line "FIGURE VALUE" for each figure. `headline.sh` runs it once for each round, and explains the variables.
#   bash tests/benches/five_hosts.sh rswarm|nomad|docker [MEASURE...]
#
# The measures run in this order. Only `new_image` is for all systems; the others are for rswarm.
#   same_image    updates a variable of 10 tasks, while clients send requests
#   new_image     updates them to an image of the registry, which has a new layer of 200 MiB
#   built_image   updates them to such an image that only the first host has
#   logs          runs `stack logs --tail 1` and `service ls` with 100 services
#
# A file in rollouts/ extends the driver in systems/. Together they define:
#   start_daemons     starts the daemons, which trust the registry, and joins them
#   serve IMAGE       creates the service, which each host serves at PORT
#   roll_out IMAGE    updates the service, and returns when the orchestrator's own command does
# shellcheck disable=SC2317 # Measures are called by name.
set -uo pipefail
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
[ "$EUID" = 0 ] || { echo "five_hosts.sh: run it as root" >&2; exit 1; }
# All processes, mounts, namespaces, cgroups and files of the run end with `apart`, however the run ends.
[ "${1:-}" = --apart ] || exec "$here/../../.ci/apart" bash "$0" --apart "$@"
system=${2:-}
[[ $system =~ ^(rswarm|nomad|docker)$ ]] || { echo "usage: five_hosts.sh rswarm|nomad|docker [MEASURE...]" >&2; exit 1; }
shift 2

MEASURES=(new_image)
[ "$system" != rswarm ] || MEASURES=(same_image new_image built_image logs)
HOSTS=(1 2 3 4 5) REGISTRY_HOST=6 CLIENT_HOST=7
TASKS=10 PORT=8080
# Requests of each client in a second. Each host has one client.
RATE=20
# Seconds after which a wait fails, and a command. Nomad's update takes minutes.
PATIENCE=90 COMMAND_LIMIT=900
# The programs that a run needs. A driver adds its own.
NEEDS=(docker-registry tc)
work=$TMPDIR

# shellcheck source=tests/benches/hosts.sh
. "$here/hosts.sh"
# shellcheck source=tests/benches/measures.sh
. "$here/measures.sh"
# shellcheck source=tests/benches/rollouts/images.sh
. "$here/rollouts/images.sh"
# shellcheck source=/dev/null
. "$here/rollouts/$system.sh" || exit

# Sends requests to the service, each in a new connection: HOST COUNT [OPTION_OF_CURL...]
ask() { request "$CLIENT_HOST" -H 'Connection: close' "${@:3}" "http://$(address "$1"):$PORT/?[1-$2]"; }

# Succeeds if all servers of a release answer, no other one does, and no host fails. 200 requests miss a server in one of 10^8 tries.
all_answer() {
    local host answers
    answers=$(for host in "${HOSTS[@]}"; do ask "$host" 40 --fail-early || exit; done | sort -u) &&
        [ "$(grep -c "^$1 " <<<"$answers")/$(wc -l <<<"$answers")" = "$TASKS/$TASKS" ]
}

# Succeeds if the kernel has all servers of a release. A server forks for each request, so its namespace counts.
all_run() { [ "$(ps -ewwo pidns=,args= | awk -v release="$1" '$3 == "httpd" && $NF == release { print $1 }' | sort -u | wc -l)" = "$TASKS" ]; }

# Prints the outcome of each request to a host. The client ends between two requests, so one that hangs counts too.
run_client() {
    local second
    for ((second = 0; second < COMMAND_LIMIT + PATIENCE; second++)); do
        [ ! -e "$work/stop" ] || break
        { ask "$1" "$RATE" --rate "$RATE/s" --no-show-error --write-out '%{stderr}%{exitcode} %{http_code}\n' >/dev/null || true; } 2>&1
    done
}

# Reports the time of an update, and the requests of the clients. The new servers have the measure's name as their release:
# MEASURE COMMAND...
timed_update() {
    local host began ended status=0 clients=()
    # The files of earlier steps must not go to the disk within this one.
    sync -f "$work"
    rm -f "$work/stop"
    trap ': >"$work/stop"' EXIT
    for host in "${HOSTS[@]}"; do
        run_client "$host" >"$work/answers-$host" &
        clients+=($!)
    done
    began=$(now_us)
    "${@:2}" >>"$work/log-command" 2>&1
    ended=$(now_us)
    all_run "$1" || { echo "the command of $system has returned, but not $TASKS new servers run" >&2; status=1; }
    all_answer "$1" || await all_answer "$1" || status=1
    : >"$work/stop"
    wait "${clients[@]}"
    report_time "$1" "$began" "$ended"
    report "$1_failed" "$(awk '$0 != "0 200" { n++ } END { print n + 0 }' "$work"/answers-*)"
    report "$1_requests" "$(cat "$work"/answers-* | wc -l)"
    awk '$0 != "0 200" { n[$0]++ } END { for (kind in n) print n[kind], "failed with exit code of curl and status", kind }' "$work"/answers-* >&2
    echo $((ended - began)) >"$work/took-$1"
    return "$status"
}

# Prints a formula of awk.
calculate() { awk "BEGIN { printf \"%.6f\", $1 }"; }

# Reports what the image of a measure adds to the update with the same image, if that has run.
report_added() {
    [ ! -e "$work/took-same_image" ] || report "$1_adds" "$(calculate "($(<"$work/took-$1") - $(<"$work/took-same_image")) / 1e6")"
}

measure_same_image() {
    timed_update same_image cli 1 service update -q --env-add RELEASE=same_image web
    # By default, rswarm watches the first and the last new task for 5 s each.
    report same_image_beyond_watch "$(calculate "$(<"$work/took-same_image") / 1e6 - 10")"
}

measure_new_image() {
    push_new_image
    timed_update new_image roll_out "$NEW_IMAGE"
    report_added new_image
}

measure_built_image() {
    fill_layer "$work/built" built_image
    printf '%s\n' "FROM $OLD_IMAGE" 'COPY payload release /' >"$work/built/Dockerfile"
    cli 1 image build -q -t localhost/web:built "$work/built" >/dev/null
    # The cluster makes spare copies of a built image. That work belongs to the build, not to the update.
    sleep 8
    timed_update built_image roll_out localhost/web:built
    report_added built_image
}

# Prints the mean seconds of a command, and leaves the lines of all runs in a file: RUNS ARGUMENT...
mean_time() {
    local run began
    began=$(now_us)
    for ((run = 0; run < $1; run++)); do cli 1 "${@:2}"; done >"$work/lines" 2>>"$work/log-command"
    calculate "($(now_us) - $began) / 1e6 / $1"
}

all_have_logged() { [ "$(pgrep -cf '^/bin/busybox sleep 1d')" = "$1" ] && ! cli 1 service ls --format '{{.Replicas}}' | grep -v ^1/1; }

measure_logs() {
    local services=100 runs=5 service logs list
    cli 1 service rm web >/dev/null 2>&1 || true
    for ((service = 0; service < services; service++)); do
        echo "  s$service: {image: '$OLD_IMAGE', command: [/bin/busybox, sh, -c, 'echo up; exec /bin/busybox sleep 1d']}"
    done | sed '1i services:' >"$work/stack.yml"
    cli 1 stack deploy --detach -c "$work/stack.yml" many >/dev/null
    await all_have_logged "$services"
    sync -f "$work"
    logs=$(mean_time "$runs" stack logs --tail 1 many)
    # The command succeeds even if a node does not answer.
    report stack_logs_missing_lines "$(awk -v all=$((runs * services)) '/ up$/ { all-- } END { print all }' "$work/lines")"
    list=$(mean_time 20 service ls)
    report stack_logs "$logs"
    report service_ls "$list"
    report stack_logs_over_ls "$(calculate "$logs / $list")"
}

start_cluster() {
    local host is_limited=1
    make_hosts
    attach_host "$REGISTRY_HOST"
    attach_host "$CLIENT_HOST"
    for host in "${HOSTS[@]}" "$REGISTRY_HOST" "$CLIENT_HOST"; do limit_link "$host" || is_limited=0; done
    report links_limited "$is_limited"
    start_registry
    push_old_image
    start_daemons
    await is_whole
    [[ ${chosen[*]} = *_image* ]] || return 0
    serve "$OLD_IMAGE"
    await all_answer old_image
}

check_measures "$@"
chosen=("$@")
[ $# != 0 ] || chosen=("${MEASURES[@]}")
found=$(version 2>/dev/null) || { echo "$system is not installed: not measured" >&2; exit 0; }
for program in "${NEEDS[@]}"; do
    command -v "$program" >/dev/null || { echo "$program is missing: install it to measure $system" >&2; exit 1; }
done
echo "version $found"
attempt start_cluster
status=$?
[ "$status" = 0 ] || exit 1
for measure in "${MEASURES[@]}"; do
    [[ " ${chosen[*]} " = *" $measure "* ]] || continue
    attempt "measure_$measure"
    # shellcheck disable=SC2181 # See `attempt`.
    [ $? = 0 ] || status=1
done
exit "$status"
