# Drives rswarm for three_hosts.sh, five_hosts.sh and one_node.sh. The variable RSWARM names the program.
# shellcheck shell=bash disable=SC2034,SC2154 # It shares variables with three_hosts.sh.

# shellcheck source=tests/benches/systems/swarm_commands.sh
. "$here/systems/swarm_commands.sh"
RSWARM=${RSWARM:-rswarm}

version() { "$RSWARM" --version | awk '{ print $2 }'; }
cli() { timeout --foreground "${COMMAND_LIMIT:-30}" "$RSWARM" -H "$work/$1/socket" "${@:2}"; }

run_daemon() {
    # The name of the dataplane keeps the cgroups of the daemons apart.
    become "$1" "$RSWARM" -H "$work/$1/socket" daemon --data-dir "$work/$1/data" --dataplane "h$1" \
        --docker-socket "$work/$1/docker.sock" "${@:2}"
}

start_node() {
    start_daemon 1
    await cli 1 info
    cli 1 image load -i "$work/task.tar" >/dev/null
    cli 1 swarm init --advertise-addr "$(address 1)" >/dev/null
}
apply() { cli 1 stack deploy -q -c "$1" bench; }
delete() { cli 1 stack rm bench; }
