# The registry of five_hosts.sh and its images. No orchestrator builds them, so all get the same bytes.
# shellcheck shell=bash disable=SC2034,SC2154 # It shares variables with five_hosts.sh.

REGISTRY=$(address "$REGISTRY_HOST"):5000
OLD_IMAGE=$REGISTRY/web:1 NEW_IMAGE=$REGISTRY/web:2
# The large layer stays here. That saves its compression, and later rounds get the same files.
KEPT=$here/../../target/bench/five_hosts
PAYLOAD_BYTES=$((200 << 20))

start_registry() {
    cat >"$work/registry.yml" <<END
{version: 0.1, log: {level: error, accesslog: {disabled: true}}, http: {addr: "$REGISTRY"},
 storage: {filesystem: {rootdirectory: "$work/$REGISTRY_HOST"}}}
END
    become "$REGISTRY_HOST" docker-registry serve "$work/registry.yml" >"$work/log-registry" 2>&1 </dev/null &
    disown
    await request "$REGISTRY_HOST" "http://$REGISTRY/v2/"
}

digest() { echo "sha256:$(sha256sum <"$1" | cut -d ' ' -f 1)"; }

# Writes LAYER.gz, and then the digest of the plain archive into LAYER.id: FOLDER LAYER.
pack_layer() {
    tar -C "$1" -cf "$2" .
    gzip --no-name <"$2" >"$2.gz"
    digest "$2" >"$2.id"
    rm "$2"
}

# Uploads a file, and prints its descriptor: REPOSITORY FILE MEDIA_TYPE.
push_blob() {
    local sum upload
    sum=$(digest "$2")
    upload=$(request "$REGISTRY_HOST" -X POST --write-out '%header{location}' "http://$REGISTRY/v2/$1/blobs/uploads/")
    request "$REGISTRY_HOST" --max-time "$PATIENCE" --upload-file "$2" "$upload&digest=$sum"
    echo "{\"mediaType\": \"application/vnd.oci.image.$3\", \"digest\": \"$sum\", \"size\": $(stat -c %s "$2")}"
}

# IMAGE COMMAND_AS_JSON LAYER...
push_image() {
    local name=${1#*/} type=application/vnd.oci.image.manifest.v1+json layer config layers=() ids=()
    for layer in "${@:3}"; do
        layers+=("$(push_blob "${name%:*}" "$layer.gz" layer.v1.tar+gzip)")
        ids+=("\"$(<"$layer.id")\"")
    done
    local IFS=,
    cat >"$work/config.json" <<END
{"os": "linux", "architecture": "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')", "config": {"Cmd": $2},
 "rootfs": {"type": "layers", "diff_ids": [${ids[*]}]}}
END
    config=$(push_blob "${name%:*}" "$work/config.json" config.v1+json)
    request "$REGISTRY_HOST" -X PUT -H "Content-Type: $type" "http://$REGISTRY/v2/${name%:*}/manifests/${name#*:}" \
        -d "{\"schemaVersion\": 2, \"mediaType\": \"$type\", \"config\": $config, \"layers\": [${layers[*]}]}"
}

push_server() { push_image "$1" '["/bin/busybox", "sh", "/serve"]' "$work/base" "${@:2}"; }

# A server answers with its release and a name of its own. At SIGTERM it closes its port, finishes its requests, and ends.
push_old_image() {
    install -D /bin/busybox "$work/server/bin/busybox"
    mkdir "$work/server/www"
    cat >"$work/server/serve" <<'END'
[ ! -e /release ] || read -r RELEASE </release
read -r name </proc/sys/kernel/random/uuid
echo "${RELEASE:=old_image} $name" >/www/index.html
trap 'kill $!' TERM
/bin/busybox httpd -f -h /www -r "$RELEASE" &
wait
while kill -0 -1 2>/dev/null; do /bin/busybox usleep 1000; done
END
    pack_layer "$work/server" "$work/base"
    push_server "$OLD_IMAGE"
}

# Makes the files of a large layer: FOLDER RELEASE. Real programs compress as the layers of applications do.
fill_layer() {
    mkdir -p "$1" "$KEPT"
    [ "$(stat -c %s "$KEPT/payload" 2>/dev/null)" = "$PAYLOAD_BYTES" ] ||
        head -c "$PAYLOAD_BYTES" <(tar -C /usr -c lib 2>/dev/null) >"$KEPT/payload"
    [ "$(stat -c %s "$KEPT/payload")" = "$PAYLOAD_BYTES" ] || { echo "/usr/lib has too few files for the new layer" >&2; return 1; }
    cp "$KEPT/payload" "$1/"
    echo "$2" >"$1/release"
}

push_new_image() {
    if [ ! -s "$KEPT/layer.id" ]; then
        fill_layer "$work/new" new_image
        pack_layer "$work/new" "$KEPT/layer"
    fi
    push_server "$NEW_IMAGE" "$KEPT/layer"
}
