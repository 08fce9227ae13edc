# The hosts of the comparisons: network namespaces on one switch, with a daemon each. It runs inside `.ci/apart`, which removes them.
# shellcheck shell=bash disable=SC2154 # three_hosts.sh sets `work`.

address() { echo "192.0.2.$1"; }
next_host() { echo $(($1 % ${#HOSTS[@]} + 1)); }

# Runs a program in the network of a host. `ip netns exec` would hide the cgroups.
on() { nsenter --net="/run/netns/h$1" "${@:2}"; }

# Repeats a command until it succeeds, for at most PATIENCE seconds.
await() {
    local end=$((SECONDS + PATIENCE))
    # The pause comes first, because the first moments of a measure count most.
    until sleep 0.4 && "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || { echo "waited $PATIENCE s in vain for: $*" >&2; return 1; }
    done
}

make_hosts() {
    local host folder root
    # The daemons must not find the sockets and settings of those that the machine may run itself.
    for folder in /run /etc/docker /etc/rswarm; do
        [ ! -d "$folder" ] || mount -t tmpfs none "$folder"
    done
    # containerd makes folders in /opt.
    mkdir -p /run/opt/upper /run/opt/work
    [ ! -d /opt ] || mount -t overlay -o lowerdir=/opt,upperdir=/run/opt/upper,workdir=/run/opt/work none /opt
    # Nothing would remove the cgroups of containers from hierarchies in which `apart` has no folder.
    for folder in /sys/fs/cgroup/*; do
        root=$(findmnt -n -t cgroup,cgroup2 -o FSROOT --mountpoint "$folder" | tail -1) || continue
        [ -L "$folder" ] || [[ $root = */apart-* ]] || umount -l "$folder"
    done
    ip link add name switch up type bridge
    for host in "${HOSTS[@]}"; do attach_host "$host"; done
}

attach_host() {
    mkdir "$work/$1"
    ip netns add "h$1"
    ip link add name "port$1" up master switch type veth peer name eth0 netns "h$1"
    ip -n "h$1" address add "$(address "$1")/24" dev eth0
    ip -n "h$1" link set eth0 up
    ip -n "h$1" link set lo up
}

# Limits the link of a host to 1 Gbit/s in each direction. It fails if the kernel lacks tbf.
limit_link() {
    local limit=(root tbf rate 1gbit burst 256k latency 50ms)
    tc qdisc add dev "port$1" "${limit[@]}" && on "$1" tc qdisc add dev eth0 "${limit[@]}"
}

# The host keeps its link and notices nothing, as when a switch further away fails.
cut_off() { ip link set "port$1" nomaster; }
reconnect() { ip link set "port$1" master switch; }

# Becomes a program on a host, with the name of the host and without settings from the environment, such as proxies.
become() {
    local host=$1
    shift
    # shellcheck disable=SC2016 # The inner shell expands them.
    exec env -i PATH="$PATH" HOME="$work/$host" nsenter --net="/run/netns/h$host" \
        unshare --uts sh -c 'hostname "$0" && exec "$@"' "h$host" "$@"
}

# HOST [OPTION...]
start_daemon() {
    run_daemon "$@" >>"$work/log$1" 2>&1 </dev/null &
    echo $! >"$work/$1/pid"
    disown
}

kill_daemon() {
    kill -KILL "$(<"$work/$1/pid")"
    : >"$work/$1/killed"
}

# Starts the daemon of a host again, if it was killed. The old process must have released its files and ports.
revive_daemon() {
    [ -e "$work/$1/killed" ] || return 0
    await test ! -e "/proc/$(<"$work/$1/pid")"
    rm "$work/$1/killed"
    start_daemon "$1"
}

# Sends an HTTP request from a host, and waits at most 5 s: HOST OPTION_OF_CURL... It ignores proxies and the user's settings.
request() { on "$1" curl --disable --silent --show-error --fail --max-time 5 --noproxy '*' "${@:2}"; }
