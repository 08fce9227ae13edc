# Drives Docker Engine in swarm mode for three_hosts.sh and five_hosts.sh. It needs `dockerd` and `docker` on the PATH (Debian: docker.io).
# shellcheck shell=bash disable=SC2034,SC2154 # It shares variables with three_hosts.sh.

# shellcheck source=tests/benches/systems/swarm_commands.sh
. "$here/systems/swarm_commands.sh"

version() { command -v docker >/dev/null && dockerd --version | grep -oE '[0-9]+\.[0-9]+\.[0-9]+'; }
cli() { env -i PATH="$PATH" HOME="$work" timeout --foreground "${COMMAND_LIMIT:-30}" docker -H "unix://$work/$1/docker.sock" "${@:2}"; }

run_daemon() {
    # The variable spares each task an attempt to pull its image.
    become "$1" env DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 "$here/dockerd.sh" "$work/$1" --iptables=false
}
