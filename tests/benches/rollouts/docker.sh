# Drives Docker Engine in swarm mode for five_hosts.sh. The clients use its routing mesh, if the kernel has IPVS (`modprobe ip_vs`).
# Otherwise the service has `dnsrr` on an overlay network, and nginx on each host asks Docker's DNS for the tasks.
# shellcheck shell=bash disable=SC2154 # It shares variables with five_hosts.sh.

# shellcheck source=tests/benches/systems/docker.sh
. "$here/systems/docker.sh"
# shellcheck source=tests/benches/rollouts/proxy.sh
. "$here/rollouts/proxy.sh"

# Docker unpacks layers faster with unpigz, which its packages recommend.
NEEDS+=(iptables unpigz)
[ -e /proc/net/ip_vs ] || NEEDS+=(nginx)

# Unlike with three hosts, Docker pulls images and writes its rules of iptables.
run_daemon() { become "$1" "$here/dockerd.sh" "$work/$1" --insecure-registry "$REGISTRY"; }

start_daemons() {
    local host
    for host in "${HOSTS[@]}"; do start_daemon "$host"; done
    join_hosts
}

serve() {
    if [ -e /proc/net/ip_vs ]; then
        create_web "$1" --publish "$PORT:80"
        return
    fi
    # Docker takes a task out of its DNS 2 s before it stops the task, as with the mesh. So nginx may keep an answer for 1 s.
    push_proxy 'resolver 127.0.0.11 valid=1s ipv6=off;' http://web
    local network=(--network web --endpoint-mode dnsrr)
    cli 1 network create --driver overlay web >/dev/null
    create_web "$1" "${network[@]}"
    cli 1 service create -d --name proxy --mode global "${network[@]}" --publish "mode=host,published=$PORT,target=$PORT" \
        "$PROXY_IMAGE" >/dev/null
}
