# The part of a driver that rswarm and Docker share: both get the same commands. Each defines `cli HOST ARGUMENT...`.
# shellcheck shell=bash disable=SC2154 # three_hosts.sh sets `work`.

# No registry has the image, and with this name no daemon asks another machine for it.
IMAGE=localhost/task:1

form_cluster() {
    local host
    join_hosts
    for host in "${HOSTS[@]}"; do cli "$host" image import "$work/image.tar" "$IMAGE" >/dev/null; done
}

# The first three hosts become managers, and the others workers.
join_hosts() {
    local host role=manager
    for host in "${HOSTS[@]}"; do
        cli "$host" info >/dev/null 2>&1 || await cli "$host" info
        [ "$host" -le 3 ] || role=worker
        if [ "$host" = 1 ]; then
            cli 1 swarm init --advertise-addr "$(address 1)" >/dev/null
        else
            cli "$host" swarm join --token "$(cli 1 swarm join-token -q "$role")" "$(address 1):2377" >/dev/null
        fi
    done
}

is_whole() {
    local host nodes
    for host in "${HOSTS[@]:0:3}"; do
        nodes=$(cli "$host" node ls --format '{{.Status}} {{.ManagerStatus}}') || return
        [ "$(grep -cE '^Ready (Leader|Reachable)$' <<<"$nodes")" = 3 ] && [ "$(grep -c ^Ready <<<"$nodes")" = ${#HOSTS[@]} ] || return
    done
}

leader() { cli 1 node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/^h\([0-9]\) Leader$/\1/p' | grep .; }

write() {
    request "$1" --unix-socket "$work/$1/docker.sock" -H 'Content-Type: application/json' \
        -d "{\"Name\": \"$2\", \"Data\": \"eA==\"}" http://localhost/configs/create
}

create() {
    # Docker takes a time of 0 for its default.
    cli 1 service create -d --no-resolve-image --name "$1" --replicas "$2" --stop-signal KILL ${4:+--update-monitor 1ms} \
        "$IMAGE" /bin/busybox sh /task "$3" >/dev/null
}
scale() { cli 1 service scale -d "$1=$2" >/dev/null; }
update() { cli 1 service update -d --no-resolve-image --args "/bin/busybox sh /task $2" "$1" >/dev/null; }
remove() { cli 1 service rm "$1" >/dev/null; }
is_settled() { cli 1 service ls --format '{{.Name}} {{.Replicas}}' | grep -E "^$1 ([0-9]+)/\1\$"; }

# The service of five_hosts.sh: IMAGE OPTION...
create_web() { cli 1 service create -d --name web --replicas "$TASKS" "${@:2}" "$1" >/dev/null; }
roll_out() { cli 1 service update -q --image "$1" web; }
