# Times and memory for three_hosts.sh, five_hosts.sh and one_node.sh.
# shellcheck shell=bash disable=SC2154 # These scripts set `system`, `work` and `outsiders`.

now_us() { echo "${EPOCHREALTIME/./}"; }

# Prints the result of a round: MEASURE VALUE.
report() {
    echo "$1 $2"
    echo "$system: $1 $2" >&2
}

# Reports the seconds between two times in microseconds.
report_time() { report "$1" "$(printf '%d.%06d' $((($3 - $2) / 1000000)) $((($3 - $2) % 1000000)))"; }

# Prints the proportional set size of all processes of the orchestrator in KiB, without the programs of the tasks.
memory_kib() {
    local folder program key kib sum=0
    for folder in /proc/[0-9]*; do
        [[ " $outsiders $BASHPID $measuring " != *" ${folder#/proc/} "* ]] || continue
        # A process may end in between.
        {
            read -rd '' program <"$folder/cmdline" && [ "$program" != /bin/busybox ] &&
                while read -r key kib _; do [ "$key" != Pss: ] || sum=$((sum + kib)); done <"$folder/smaps_rollup"
        } 2>/dev/null || true
    done
    echo "$sum"
}
mib_each() { awk -v kib="$1" -v count="$2" 'BEGIN { printf "%.3f", kib / 1024 / count }'; }

# Ends the script unless each argument is in MEASURES.
check_measures() {
    local measure
    for measure in "$@"; do
        [[ " ${MEASURES[*]} " = *" $measure "* ]] || { echo "there is no measure $measure: choose from ${MEASURES[*]}" >&2; exit 1; }
    done
}

# Runs a function until its first failure, and then shows what the daemons said last. `set -e` has no effect before `||`.
attempt() {
    local status
    (
        set -e
        shopt -s inherit_errexit
        measuring=$BASHPID
        "$1"
    )
    status=$?
    [ "$status" != 0 ] || return 0
    echo "$system: $1 failed" >&2
    tail -n 5 "$work"/log* | cut -c 1-300 >&2
    return "$status"
}
