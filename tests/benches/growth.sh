#!/usr/bin/env bash
# Prints the CPU time of daily commands beside few and many containers on one host. It needs root, busybox-static, curl and python3.
#   [SHAPES="one many"] bash tests/benches/growth.sh PATH_OF_RSWARM [FEW MANY]
# The containers are in one service, or in many. The ratio is that of the daemon or of the client, whichever is higher.
# It fails if a ratio is above 1.5 × MANY / FEW.
# shellcheck disable=SC2034 # hosts.sh and systems/rswarm.sh read the variables.
set -euo pipefail
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
[ "${1:-}" = --apart ] || exec "$here/../../.ci/apart" bash "$0" --apart "$@"
RSWARM=$(realpath "${2:?usage: growth.sh PATH_OF_RSWARM [FEW MANY]}")
few=${3:-20}
many=${4:-200}
HOSTS=(1)
PATIENCE=300
IMAGE=localhost/sleeper:1
work=$TMPDIR

# shellcheck source=tests/benches/hosts.sh
. "$here/hosts.sh"
# shellcheck source=/dev/null
. "$here/systems/rswarm.sh"

rs() { timeout --foreground "$PATIENCE" "$RSWARM" -H "$work/1/socket" "$@"; }

# Prints the microseconds of CPU that the daemon has used, once it rests for so many seconds. The times in /proc are too coarse.
daemon_us() {
    python3 -S - "$(<"$work/1/pid")" "$1" <<'END'
import sys, time
clock, rest = ~int(sys.argv[1]) << 3 | 2, float(sys.argv[2])
for _ in range(100 if rest else 0):
    before = time.clock_gettime(clock)
    time.sleep(rest)
    if time.clock_gettime(clock) - before < rest / 20:
        break
print(time.clock_gettime_ns(clock) // 1000)
END
}

# Records a run of a command: REST NAME COMMAND...
measure() {
    local before client TIMEFORMAT=$'%3U\t%3S'
    before=$(daemon_us 0)
    client=$({ time "${@:3}" >"$work/output" 2>&1 </dev/null; } 2>&1) || { echo "$2 failed: $(tail -5 "$work/output")" >&2; exit 2; }
    printf '%s\t%s\t%s\t%s\n' "$shape: $2" "$count" $(($(daemon_us "$1") - before)) "$client" >>"$work/runs"
}
change() { measure 0.2 "$@"; }
# The cheaper run counts, because the daemon also has regular work.
ask() { for _ in 1 2; do measure 0 "$@"; done; }

# Writes the file of the stack. Its service `last` has one container, which sleeps for so many seconds.
write_file() {
    local i
    part() { echo "  $1: {image: '$IMAGE', command: [/busybox, sleep, '$3'], deploy: {replicas: $2, update_config: {monitor: 1ms}}}"; }
    echo services:
    part last 1 "$1"
    if [ "$shape" = one ]; then part part1 $((count - 1)) 9000; else for ((i = 1; i < count; i++)); do part "part$i" 1 9000; done; fi
} >compose.yaml

is_empty() { ! pgrep -x busybox; }
remove() { rs "$@" && await is_empty; }

measure_all() {
    local command
    write_file 9000
    change "stack deploy" rs stack deploy -q --resolve-image never -c compose.yaml shop
    change "stack deploy, unchanged" rs stack deploy -q --resolve-image never -c compose.yaml shop
    for command in ps status "stats --no-stream" "service ls" "service "{ps,logs,inspect}" shop_part1" "stack "{ps,services}" shop"; do
        # shellcheck disable=SC2086 # It has several words.
        ask "${command% shop*}" rs $command
    done
    ask "docker ps, by curl" request 1 --unix-socket "$work/1/docker.sock" http://localhost/containers/json
    ask exec rs exec "$(rs ps -q | sed -n 1p)" /busybox true
    change run rs run --rm "$IMAGE" /busybox true
    change "service create" rs service create -q --no-resolve-image --update-monitor 0s --name other "$IMAGE" /busybox sleep 9000
    change "service rm" rs service rm other
    change "service update" rs service update -q --force shop_last
    change "service scale, one more" rs service scale "shop_part1=$([ "$shape" = one ] && echo "$count" || echo 2)"
    ask "an idle second" sleep 1
    change "stack rm" remove stack rm shop
    change up rs compose -p site up -d
    change "up, unchanged" rs compose -p site up -d
    write_file 9001
    change "up, one change" rs compose -p site up -d
    ask "compose ps" rs compose -p site ps
    change down remove compose -p site down
}

make_hosts
start_daemon 1
await cli 1 swarm init --advertise-addr "$(address 1)"
mkdir "$work/image"
cp "$(command -v busybox)" "$work/image/busybox"
printf 'FROM scratch\nCOPY busybox /\nSTOPSIGNAL SIGKILL\n' >"$work/image/Dockerfile"
cli 1 image build -q -t "$IMAGE" "$work/image" >/dev/null
cd "$work"
for count in "$few" "$many"; do
    for shape in ${SHAPES:-one many}; do measure_all; done
done

awk -F '\t' -v few="$few" -v many="$many" '
    function max(x, y) { return x > y ? x : y }
    function keep_least(times, ms) { if (!(($1, $2) in times) || ms < times[$1, $2]) times[$1, $2] = ms }
    !seen[$1]++ { names[++rows] = $1 }
    { keep_least(daemon, $3 / 1000); keep_least(client, ($4 + $5) * 1000) }
    END {
        printf "%-32s %11s %11s %11s %11s %7s\n", "ms of CPU", "daemon " few, "daemon " many, "client " few, "client " many, "ratio"
        for (row = 1; row <= rows; row++) {
            a = names[row] SUBSEP few; b = names[row] SUBSEP many
            ratio = max(daemon[b] / max(daemon[a], 1), client[b] / max(client[a], 1))
            over = ratio > 1.5 * many / few; failed += over
            printf "%-32s %11.1f %11.1f %11d %11d %7.1f%s\n", names[row], daemon[a], daemon[b], client[a], client[b], ratio, over ? " too much" : ""
        }
        exit failed > 0
    }' "$work/runs"
