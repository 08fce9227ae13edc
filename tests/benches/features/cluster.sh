#!/usr/bin/env bash
# Forms a cluster of the managers h1 to h3 beside the bare host h4, and runs a program in the network of h1. It runs inside `.ci/apart`.
#   cluster.sh rswarm|docker PROGRAM [ARGUMENT...]
# shellcheck disable=SC2034 # hosts.sh and the driver read the variables.
set -euo pipefail
here=$(cd "$(dirname "$0")/.." && pwd)
HOSTS=(1 2 3)
PATIENCE=120
work=$TMPDIR

# shellcheck source=tests/benches/hosts.sh
. "$here/hosts.sh"
# shellcheck source=/dev/null
. "$here/systems/$1.sh"

if [ ! -d "$work/1" ]; then
    make_hosts
    attach_host 4
    # With cgroup v1, Docker's builder finds its cgroups in the part that `apart` has mounted only in a cgroup namespace.
    [ "$1" != docker ] || [ -e /sys/fs/cgroup/cgroup.controllers ] || exec unshare --cgroup bash "$0" "$@"
fi
for host in "${HOSTS[@]}"; do start_daemon "$host"; done
mkdir -p "$work/image/bin"
cp "$(command -v busybox)" "$work/image/bin/"
for program in cat httpd nc sh sleep timeout true; do ln -s busybox "$work/image/bin/$program"; done
tar -C "$work/image" -cf "$work/image.tar" .
form_cluster
await is_whole
become 1 env TMPDIR="$work" "${@:2}"
