#!/usr/bin/env bash
# Measures rswarm or Kubernetes with the same manifests, on one host that is a network namespace without a way out.
# Prints the version, then a line "MEASURE VALUE" for each figure. `headline.sh` runs it once for each round, and explains the variables.
#   bash tests/benches/one_node.sh rswarm|kubernetes
#
# A file in systems/ drives each orchestrator. It defines:
#   version          prints the version; fails if the orchestrator is not installed
#   start_node       starts a cluster of one node, which has the image in task.tar
#   apply FILE       deploys manifests, and waits until the orchestrator calls all new pods ready
#   delete FILE      removes their objects
#   explain BEGAN    reports the stages of the last start, if the orchestrator records them
# shellcheck disable=SC2317 # Measures are called by name.
set -uo pipefail
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
[ "$EUID" = 0 ] || { echo "one_node.sh: run it as root" >&2; exit 1; }
# All processes, mounts, namespaces, cgroups and files of the run end with `apart`, however the run ends.
[ "${1:-}" = --apart ] || exec "$here/../../.ci/apart" bash "$0" --apart "$@"
system=${2:-}
[[ $system =~ ^(rswarm|kubernetes)$ ]] || { echo "usage: one_node.sh rswarm|kubernetes" >&2; exit 1; }

HOSTS=(1)
PODS=50
NODE_PORT=30080
# Clients of an update, and the requests of each in a second.
CLIENTS=4
RATE=25
# Seconds after which a wait fails.
PATIENCE=240
# Seconds between the start of the node and the look at its memory.
IDLE=${IDLE:-30}
# Seconds before each deploy.
REST=${REST:-5}
work=$TMPDIR

explain() { :; }
# shellcheck source=tests/benches/hosts.sh
. "$here/hosts.sh"
# shellcheck source=tests/benches/measures.sh
. "$here/measures.sh"
# shellcheck source=/dev/null
. "$here/systems/$system.sh" || exit

# Writes task.tar as `docker save` would. With its own command, the image also serves as the `pause` container of Kubernetes.
make_image() (
    install -D /bin/busybox "$work/image/bin/busybox"
    cd "$work/image" || exit
    tar -cf layer.tar bin
    cat >config.json <<END
{"os": "linux", "architecture": "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')",
 "config": {"Cmd": ["/bin/busybox", "sleep", "1d"], "StopSignal": "SIGKILL"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
END
    echo '[{"Config": "config.json", "RepoTags": ["localhost/task:1"], "Layers": ["layer.tar"]}]' >manifest.json
    tar -cf ../task.tar manifest.json config.json layer.tar
)

# Prints the manifests. The mark in the command line tells their versions apart: MARK [serving].
manifests() {
    local probe='readinessProbe: {httpGet: {path: /etc/hosts, port: 8080}, periodSeconds: 1}'
    cat <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: $PODS
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: localhost/task:1
          command: [/bin/busybox, httpd, -r, $1, -f, -p, "8080"]
          ${2:+$probe}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ${2:+type: NodePort}
  ports: [{port: 80, targetPort: 8080${2:+, nodePort: $NODE_PORT}}]
END
}

# Succeeds if the kernel has so many servers with a mark: COUNT MARK.
servers_are() { [ "$(pgrep -cf "^/bin/busybox httpd -r $2 ")" = "$1" ]; }

# Prints the ticks in which the CPUs of the machine were busy, and those in which they were idle.
cpu_ticks() { awk '$1 == "cpu" { print $2 + $3 + $4 + $7 + $8, $5 + $6 }' /proc/stat; }

# Reports the time of a deploy, and how busy the CPUs were in per cent. Sets `began`: MEASURE MARK [serving].
timed_apply() {
    local ticks
    manifests "${@:2}" >"$work/web.yaml"
    # The kernel and the orchestrator clear up after the last step in their own time.
    sleep "$REST"
    ticks=$(cpu_ticks)
    began=$(now_us)
    apply "$work/web.yaml" >>"$work/log-client" 2>&1
    report_time "$1" "$began" "$(now_us)"
    report "$1_busy" "$(echo "$ticks $(cpu_ticks)" | awk '{ printf "%.0f", 100 * ($3 - $1) / ($3 - $1 + $4 - $2) }')"
    servers_are "$PODS" "$2" || { echo "$system calls $PODS pods ready, but another number of servers runs" >&2; return 1; }
}

measure_plain() {
    local began
    timed_apply ready_50 old
    explain "$began"
    timed_apply update_50 new
    await servers_are 0 old
    remove_pods
}

remove_pods() {
    delete "$work/web.yaml" >>"$work/log-client" 2>&1
    await servers_are 0 new
}

# An update while clients send requests, each in a new connection. They go on until the last old pod has ended.
measure_serving() {
    local began url client clients=()
    url=http://$(address 1):$NODE_PORT/etc/hosts
    timed_apply serving_ready_50 old serving
    await request 1 "$url"
    for ((client = 0; client < CLIENTS; client++)); do
        become 1 curl --silent --max-time 5 --rate "$RATE/s" --write-out '%{stderr}%{exitcode} %{http_code}\n' \
            "$url?[1-$((RATE * PATIENCE))]" >/dev/null 2>"$work/answers-$client" &
        clients+=($!)
    done
    timed_apply serving_update_50 new serving
    await servers_are 0 old
    # A request that hangs counts only after its time limit.
    sleep 5
    kill "${clients[@]}"
    report requests "$(awk 'NF == 2 { n++ } END { print n }' "$work"/answers-*)"
    report lost_requests "$(awk 'NF == 2 && $0 != "0 200" { n++ } END { print n + 0 }' "$work"/answers-*)"
    remove_pods
}

measure() {
    make_hosts
    make_image
    start_node
    sleep "$IDLE"
    report idle_memory "$(mib_each "$(memory_kib)" 1)"
    measure_plain
    measure_serving
}

found=$(version) || { echo "$system is not installed: not measured" >&2; exit 0; }
echo "version $found"
# The processes of `apart`, and this one.
outsiders=$(cd /proc && echo [0-9]*)
attempt measure
