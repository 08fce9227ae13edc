# Drives rswarm for five_hosts.sh. The clients use its published port.
# shellcheck shell=bash disable=SC2154 # It shares variables with five_hosts.sh.

# shellcheck source=tests/benches/systems/rswarm.sh
. "$here/systems/rswarm.sh"

start_daemons() {
    local host
    echo "registries.plain_http = [\"$REGISTRY\"]" >"$work/rswarm.toml"
    for host in "${HOSTS[@]}"; do start_daemon "$host" --config-file "$work/rswarm.toml"; done
    join_hosts
}

serve() { create_web "$1" --publish "$PORT:80"; }
