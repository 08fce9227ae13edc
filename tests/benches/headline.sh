#!/usr/bin/env bash
# Measures the figures of README.md, docs/performance.md and docs/reference/benchmarks.md, and writes them there. It needs root and a
# quiet machine.
#   bash tests/benches/headline.sh [STEP...]      runs these parts, `build`, `render` or `goals`; without a step, all of them
#   bash tests/benches/headline.sh rollout-{rswarm,nomad,docker} render-rollout   measures a new image on five hosts, and rewrites only
#                                                                                 its tables and chart
#   bash tests/benches/headline.sh rswarm nomad docker render-peers      the same for the figures of three hosts
#   bash tests/benches/headline.sh pods kubernetes render-pods           the same beside Kubernetes
#   bash tests/benches/headline.sh ingress render-ingress                the same for the routes
#   BASE=OLD RSWARM=NEW bash tests/benches/headline.sh PART...           compares two programs in alternating pairs, and rewrites nothing
#
# Each part keeps its results in target/bench/headline/PART.json. A figure that a part did not deliver is shown as not measured.
#   RSWARM=PATH   measures this program in each part that has a daemon; `rswarm`, `pods`, `rollout-rswarm` and `waits` then build nothing
#   NOMAD=PATH    names Nomad, if it is not on the PATH
#   CNI=FOLDER    names the CNI plugins for Kubernetes, if they are not in /usr/lib/cni
#   ROUNDS=3      is the number of rounds of each system, each on new hosts
#   PAIRS=5       is the number of pairs with BASE
#   OPTIONS=WORDS replaces the options of a bench of cargo, or names measures of three_hosts.sh or five_hosts.sh
#   PROFILE=bench is the profile of cargo
set -uo pipefail
export LC_ALL=C.UTF-8
# Paths of the caller must survive the change of the folder.
for variable in RSWARM BASE NOMAD CNI; do
    [[ ${!variable:-} != */* ]] || export "$variable=$(realpath -m -- "${!variable}")"
done
cd "$(dirname "$0")/../.." || exit
results=target/bench/headline
# Such runs must not replace the results for the tables.
[ -z "${OPTIONS:-}" ] || results=target/bench/options
[ -z "${BASE:-}" ] || results=target/bench/pairs
read -ra options <<<"${OPTIONS:-}"
cargo_bench=(cargo bench --workspace --exclude simulator --profile "${PROFILE:-bench}")

SYSTEMS=(rswarm nomad docker)
# The same systems with a new image on five hosts.
ROLLOUTS=("${SYSTEMS[@]/#/rollout-}")
# rswarm and Kubernetes with the same manifests.
ONE_NODE=(pods kubernetes)
# The other parts, each with the name and the options of a bench of cargo.
declare -A BENCHES=(
    [starts]="scale"
    [runtime]="runtime"
    [engine]="engine"
    [pull]="image pull"
    [writes]="cluster --only writes"
    [network]="network --only overlay,encrypted,vip,reach,rolling"
    [silent]="network --only silent"
    [scheduler]="scheduler"
    [nodes]="scheduler --only large"
    [agents]="cluster --only large --agents 1000,2500,5000 --replicas 100"
    [failover]="cluster --only failover"
    [ingress]="ingress"
    [pgbench]="volume pgbench"
)
OWN_PARTS=(starts runtime engine pull writes network silent scheduler nodes agents failover)
PARTS=("${ROLLOUTS[@]}" "${SYSTEMS[@]}" "${ONE_NODE[@]}" "${OWN_PARTS[@]}" ingress)
# These run the program in RSWARM. No table has the figures of `waits` and `pgbench`, so they run only by name.
WITH_DAEMON=(rollout-rswarm waits rswarm pods starts engine pull writes network silent agents failover ingress pgbench)
STEPS=(build "${PARTS[@]}" waits pgbench render render-rollout render-peers render-pods render-ingress goals)
# Seconds after which a bench, or a round of a system, is ended.
LIMIT=1800

fail() {
    echo "headline.sh: $*" >&2
    exit 1
}

# Each argument is PROGRAM:PACKAGE.
need() {
    local pair
    for pair in "$@"; do command -v "${pair%:*}" >/dev/null || fail "${pair%:*} is missing: apt-get install ${pair#*:}"; done
}

# Builds all benches at once, and the program with them.
build() {
    local names
    mapfile -t names < <(printf -- '--bench=%s\n' "${BENCHES[@]%% *}" | sort -u)
    built=$("${cargo_bench[@]}" --no-run --message-format=json-render-diagnostics "${names[@]}" |
        jq -r 'select(.target.name == "rswarm" and .target.kind == ["bin"]) | .executable // empty') && [ -n "$built" ]
}

machine() {
    local cgroups=v1 kind=
    [ ! -e /sys/fs/cgroup/cgroup.controllers ] || cgroups=v2
    ! grep -qw hypervisor /proc/cpuinfo || kind=" virtual"
    printf '%s, %s%s CPUs, %s GiB, Linux %s, cgroup %s' "$(lscpu | sed -n 's/^Model name: *//p' | head -1)" "$(nproc)" "$kind" \
        "$(awk '/^MemTotal/ { printf "%.0f", $2 / 2 ^ 20 }' /proc/meminfo)" "$(uname -r | grep -oE '^[0-9]+\.[0-9]+')" "$cgroups"
}

# Runs a command within the time limit. Its output is added to a file: FILE COMMAND...
limited() {
    timeout --kill-after 30 "$LIMIT" "${@:2}" >>"$1" &
    running=$!
    wait "$running"
}

# `timeout` has a process group of its own, which Ctrl-C does not reach.
interrupted() {
    [ -z "${running:-}" ] || { kill "$running" 2>/dev/null && wait "$running"; }
    exit 130
}

# Runs a part of a comparison: PART OUTPUT.
run_system() {
    local program=${RSWARM:-} system=$1 script=three_hosts measures=("${options[@]}") round status=0
    case $1 in
    pods | kubernetes) system=${1/pods/rswarm} script=one_node ;;
    rollout-*) system=${1#rollout-} script=five_hosts measures=("${options[@]:-new_image}") ;;
    waits) system=rswarm script=five_hosts ;;
    esac
    if [ "$system" = rswarm ] && [ -z "$program" ]; then
        [ -n "${built:-}" ] || build || return
        program=$built
    fi
    for ((round = 0; round < ${ROUNDS:-3}; round++)); do
        limited "$2" env RSWARM="$program" bash "tests/benches/$script.sh" "$system" "${measures[@]}" || status=1
    done
    return "$status"
}

# Runs a bench of cargo, whose figures are one JSON object in a line: PART OUTPUT.
run_bench() {
    local words status
    read -ra words <<<"${BENCHES[$1]}"
    [ ${#options[@]} = 0 ] || words=("${words[0]}" "${options[@]}")
    [ -n "${built:-}" ] || "${cargo_bench[@]}" --no-run --bench "${words[0]}" || return
    # This bench writes its figures into a file.
    rm -f target/bench/runtime.json
    limited "$2" "${cargo_bench[@]}" --quiet --bench "${words[0]}" -- "${words[@]:1}"
    status=$?
    [ ! -e target/bench/runtime.json ] || cat target/bench/runtime.json >>"$2"
    cat "$2" >&2
    return "$status"
}

# Runs a part, and replaces its results. Each figure is a list with the values of its rounds.
measure() {
    local part=$1 output=$results/$1.txt began=$SECONDS status figures
    echo "== $part" >&2
    rm -f "$results/$part.json"
    : >"$output"
    if [ -n "${BENCHES[$part]:-}" ]; then
        run_bench "$part" "$output"
        status=$?
        figures='{figures: ([inputs | fromjson? | objects] | add // {} | map_values([numbers]))}'
    else
        run_system "$part" "$output"
        status=$?
        # shellcheck disable=SC2016 # These are variables of jq.
        figures='reduce (inputs / " ") as [$name, $value] ({figures: {}};
            if $name == "version" then .version = $value else .figures[$name] += [$value | tonumber] end)'
    fi
    jq -Rn --arg part "$part" --arg machine "$(machine)" --arg date "$(date -u +%F)" \
        --arg commit "$(git rev-parse --short=8 HEAD 2>/dev/null)" "{\$part, \$machine, \$date, \$commit} + ($figures)" \
        <"$output" >"$results/$part.json" || status=1
    echo "== $part: $([ "$status" = 0 ] && echo ended || echo failed) after $((SECONDS - began)) s" >&2
    return "$status"
}

# Runs a part with BASE and with RSWARM, and prints their ratios. The order alternates, so a machine that slows down favours neither.
compare() {
    local part=$1 programs=("$BASE" "$RSWARM") pairs=$results/$1-pairs.json pair side sides=() status=0
    : >"$pairs"
    for ((pair = 0; pair < ${PAIRS:-5}; pair++)); do
        for side in $((pair % 2)) $((1 - pair % 2)); do
            echo "== pair $((pair + 1)): ${programs[side]}" >&2
            RSWARM=${programs[side]} ROUNDS=1 IDLE=${IDLE:-2} REST=${REST:-1} measure "$part" || status=1
            sides[side]=$(jq -c .figures "$results/$part.json")
        done
        echo "[${sides[0]:-null}, ${sides[1]:-null}]" >>"$pairs"
    done
    jq -rs -L tests/benches/report 'include "pairs"; pairs' "$pairs" && return "$status"
}

# Prints the result of a function of tests/benches/report/, which gets the results of some parts: FILE FUNCTION PART...
report() {
    local part
    for part in "${@:3}"; do
        [ ! -e "$results/$part.json" ] || cat "$results/$part.json"
    done |
        jq -rs -L tests/benches/report "include \"$1\"; $2"
}

# A table keeps its figures unless all its parts have run: PART...
have_run() {
    local part
    for part in "$@"; do
        [ -e "$results/$part.json" ] || { echo "== the part $part has not run, so its tables stay" >&2; return 1; }
    done
}

# Replaces the lines between <!-- NAME --> and <!-- /NAME --> in a page: PAGE NAME PART...
fill() {
    local text page begin="<!-- $2 -->" end="<!-- /$2 -->"
    text=$(report tables "${@:2}") && page=$(<"$1") || return
    [[ $page = *"$begin"*"$end"* ]] || fail "$1 lacks the lines $begin and $end"
    printf '%s\n\n%s\n\n%s\n' "${page%%"$begin"*}$begin" "$text" "$end${page#*"$end"}" >"$1" && echo "== wrote the block $2 of $1" >&2
}

render_rollout() {
    local chart
    have_run "${ROLLOUTS[@]}" || return 0
    chart=$(report chart rollout_chart "${ROLLOUTS[@]}") && echo "$chart" >docs/rollout.svg &&
        fill docs/performance.md rollout "${ROLLOUTS[@]}" && fill README.md headline_rollout "${ROLLOUTS[@]}"
}

render_peers() {
    local chart
    have_run "${SYSTEMS[@]}" || return 0
    chart=$(report chart chart "${SYSTEMS[@]}") && echo "$chart" >docs/performance.svg &&
        fill docs/performance.md peers "${SYSTEMS[@]}" && fill README.md headline "${SYSTEMS[@]}"
}

render_pods() {
    have_run "${ONE_NODE[@]}" || return 0
    if [ "$(report tables has_pods "${ONE_NODE[@]}")" != true ]; then
        echo "== the comparison with Kubernetes lacks a figure, so its tables stay" >&2
        return 0
    fi
    fill docs/performance.md pods "${ONE_NODE[@]}" && fill README.md headline_pods "${ONE_NODE[@]}"
}

render_own() {
    have_run "${OWN_PARTS[@]}" || return 0
    fill docs/performance.md daily "${OWN_PARTS[@]}" && fill docs/reference/benchmarks.md figures "${OWN_PARTS[@]}"
}

render_ingress() {
    have_run ingress || return 0
    fill docs/performance.md proxies ingress && fill docs/reference/benchmarks.md routes ingress
}

[ $# != 0 ] || set -- build "${PARTS[@]}" render goals
need jq:jq
[[ ${ROUNDS:-3}/${PAIRS:-5} =~ ^[1-9][0-9]*/[1-9][0-9]*$ ]] || fail "ROUNDS and PAIRS must be numbers above 0"
action=measure
if [ -n "${BASE:-}" ]; then
    [[ -x $BASE && -x ${RSWARM:-} ]] || fail "BASE and RSWARM must be the paths of two programs"
    action=compare STEPS=("${WITH_DAEMON[@]}")
fi
for step in "$@"; do
    [[ " ${STEPS[*]} " = *" $step "* ]] || fail "there is no step $step${BASE:+ for two programs}: choose from ${STEPS[*]}"
    [[ " ${PARTS[*]} ${WITH_DAEMON[*]} " = *" $step "* ]] || continue
    [ "$EUID" = 0 ] || fail "the part $step needs root"
    need /bin/busybox:busybox-static ip:iproute2 curl:curl pgrep:procps
done
mkdir -p "$results"
trap interrupted INT TERM
failed=()
for step in "$@"; do
    case $step in
    build) build || fail "the build failed" ;;
    render) { render_rollout && render_peers && render_pods && render_own && render_ingress; } || failed+=(render) ;;
    render-*) "${step/-/_}" || failed+=("$step") ;;
    goals) report goals goals "${PARTS[@]}" || failed+=(goals) ;;
    *) "$action" "$step" || failed+=("$step") ;;
    esac
done
[ ${#failed[@]} = 0 ] || fail "these steps failed: ${failed[*]}"
