#!/usr/bin/env bash
# Measures one orchestrator on three hosts that are network namespaces without a way out. Each host is a manager and runs tasks.
# Prints the version, then a line "MEASURE VALUE" for each figure. `headline.sh` runs it once for each round, and explains the variables.
#   bash tests/benches/three_hosts.sh rswarm|nomad|docker [MEASURE...]
#
# A file in systems/ drives each orchestrator. It defines:
#   version                          prints the version; fails if the orchestrator is not installed
#   run_daemon HOST                  becomes the daemon of the host
#   form_cluster                     joins the running daemons, and gives them the program of the tasks
#   is_whole                         succeeds if three managers vote and all nodes take tasks
#   leader                           prints the number of the leader's host
#   write HOST NAME                  stores a small object in the cluster
#   create NAME TASKS MARK [unwatched], scale NAME TASKS, update NAME MARK, remove NAME     change a service without waiting
#   is_settled NAME                  succeeds if the orchestrator knows that all tasks run
# shellcheck disable=SC2317 # Measures are called by name.
set -uo pipefail
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
[ "$EUID" = 0 ] || { echo "three_hosts.sh: run it as root" >&2; exit 1; }
# All processes, mounts, namespaces, cgroups and files of the run end with `apart`, however the run ends.
[ "${1:-}" = --apart ] || exec "$here/../../.ci/apart" bash "$0" --apart "$@"
system=${2:?usage: three_hosts.sh rswarm|nomad|docker [MEASURE...]}
shift 2

MEASURES=(idle_memory scale_51 update_20 host_lost leader_cut_off leader_killed)
HOSTS=(1 2 3)
# Seconds after which a wait fails. Nomad's update with default settings takes about half of it.
PATIENCE=240
work=$TMPDIR

# shellcheck source=tests/benches/hosts.sh
. "$here/hosts.sh"
# shellcheck source=tests/benches/measures.sh
. "$here/measures.sh"
# shellcheck source=/dev/null
. "$here/systems/$system.sh" || exit

# A task writes the time of its start into its own command line. So the script can look rarely, and the times are exact anyway.
# The mark tells the versions of a service apart.
make_program() {
    mkdir -p "$work/image/bin"
    cp /bin/busybox "$work/image/bin/"
    cat >"$work/image/task" <<'TASK'
exec /bin/busybox sleep "$1" "$EPOCHREALTIME"
TASK
    tar -C "$work/image" -cf "$work/image.tar" .
}

# Prints the start times of the tasks with a mark in microseconds, the latest last.
starts() { pgrep -af "^/bin/busybox sleep $1 " | awk '{ sub(/\./, "", $NF); print $NF }' | sort -n; }
at_least() { [ "$(starts "$2" | wc -l)" -ge "$1" ]; }
none() { ! at_least 1 "$1"; }

# Waits for a number of tasks with a mark, and reports the time since BEGAN until the last one ran: MEASURE BEGAN TASKS MARK.
report_last_start() {
    await at_least "$3" "$4"
    report_time "$1" "$2" "$(starts "$4" | tail -1)"
}

measure_idle_memory() {
    sleep 3
    report idle_memory "$(mib_each "$(memory_kib)" ${#HOSTS[@]})"
}

measure_scale_51() {
    local began before
    create scale_51 0 1001
    sleep 1
    before=$(memory_kib)
    began=$(now_us)
    scale scale_51 51
    report_last_start scale_51 "$began" 51 1001
    await is_settled scale_51
    report task_memory "$(mib_each $(($(memory_kib) - before)) 51)"
    remove scale_51
    await none 1001
    # The kernel frees the namespaces of the old tasks in its own time.
    sleep 1
}

# The update begins when the tasks have run for a second, and nothing watches them.
measure_update_20() {
    local measure=update_20 tasks=20 mark=3000 began
    create "$measure" "$tasks" "$mark" unwatched
    await at_least "$tasks" "$mark"
    await is_settled "$measure"
    sleep 1.5
    mark=$((mark + 1))
    began=$(now_us)
    update "$measure" "$mark"
    report_last_start "$measure" "$began" "$tasks" "$mark"
    remove "$measure"
    await none "$mark"
}

measure_host_lost() {
    local began lost mark=4001
    repair
    create host_lost 3 "$mark"
    await is_settled host_lost
    lost=$(next_host "$(leader)")
    began=$(now_us)
    cut_off "$lost"
    # The task on the lost host runs on.
    report_last_start host_lost "$began" 4 "$mark"
    reconnect "$lost"
    await remove host_lost
}

measure_leader_cut_off() { lose_leader leader_cut_off cut_off; }
measure_leader_killed() { lose_leader leader_killed kill_daemon; }

# MEASURE FAULT. Writes overlap, so that one which waits for the old leader does not count as the time of the election.
lose_leader() {
    local old began waited pause acknowledged
    repair
    old=$(leader)
    acknowledged=$(mktemp)
    began=$(now_us)
    "$2" "$old"
    until [ -s "$acknowledged" ]; do
        waited=$(((${EPOCHREALTIME/./} - began) / 1000))
        [ "$waited" -lt $((PATIENCE * 1000)) ] || { echo "no write was acknowledged within $PATIENCE s" >&2; return 1; }
        { write "$(next_host "$old")" "w$began-$waited" && now_us >>"$acknowledged"; } >/dev/null 2>&1 &
        # A pause of a twentieth of the time so far keeps both the error and the load small.
        pause=$((waited > 800 ? waited / 20 : 40))
        sleep "${pause}e-3"
    done
    report_time "$1" "$began" "$(sort -n "$acknowledged" | head -1)"
}

# Takes back all faults, and lets the cluster come to rest.
repair() {
    local host
    for host in "${HOSTS[@]}"; do
        reconnect "$host"
        revive_daemon "$host"
    done
    await is_whole
    # The chance spreads the next fault over the period of the heartbeats.
    sleep "1.$((RANDOM % 10))$((RANDOM % 10))"
}

start_cluster() {
    local host
    make_hosts
    make_program
    for host in "${HOSTS[@]}"; do start_daemon "$host"; done
    form_cluster
    await is_whole
}

check_measures "$@"
# shellcheck disable=SC2016 # The shell of busybox expands it.
[ -n "$(/bin/busybox sh -c 'echo "$EPOCHREALTIME"')" ] || { echo "install busybox-static 1.31 or newer" >&2; exit 1; }
found=$(version 2>/dev/null) || { echo "$system is not installed: not measured" >&2; exit 0; }
echo "version $found"
# The processes of `apart`, and this one.
outsiders=$(cd /proc && echo [0-9]*)
attempt start_cluster
status=$?
[ "$status" = 0 ] || exit 1
[ $# != 0 ] || set -- "${MEASURES[@]}"
for measure in "$@"; do
    attempt "measure_$measure"
    # shellcheck disable=SC2181 # See `attempt`.
    [ $? != 0 ] || continue
    status=1
    # The service of a measure has its name, and must not disturb the next one.
    remove "$measure" 2>/dev/null
done
exit "$status"
