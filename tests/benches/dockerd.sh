#!/usr/bin/env bash
# Becomes the `dockerd` of the PATH, with the options that every bench needs. Its files and its socket docker.sock are in the folder.
# With `-` as the folder, the options and the settings of Docker choose these places.
#   dockerd.sh FOLDER [OPTION...]
set -euo pipefail
folder=${1:?name a folder}
options=(
    # `apart` gives the daemon a part of each cgroup hierarchy, which runc takes for the whole only in a cgroup namespace.
    --default-cgroupns-mode=private
)
version=$(dockerd --version)
version=${version#Docker version }
# From version 29 on, Docker asks for a time namespace, which Debian's runc cannot make.
[ "${version%%.*}" -lt 29 ] || options+=(--feature time-namespaces=false)
if [ "$folder" != - ]; then
    mkdir -p "$folder"
    options+=(--host "unix://$folder/docker.sock" --data-root "$folder/data" --exec-root "$folder/exec" --pidfile "$folder/docker.pid")
fi
exec dockerd "${options[@]}" "${@:2}"
