# The image of nginx, which gives a system without a load balancer the same port on each host. It needs `nginx` on the PATH.
# shellcheck shell=bash disable=SC2154 # It shares variables with five_hosts.sh.

PROXY_IMAGE=$REGISTRY/proxy:1

# nginx keeps its defaults, so it tries the next server if one refuses a request: LINE_OF_HTTP_BLOCK URL_OF_SERVERS.
push_proxy() {
    local file program
    program=$(command -v nginx)
    install -D "$program" "$work/proxy/bin/nginx"
    for file in $(ldd "$program" | grep -o '/[^ ]*'); do install -D "$file" "$work/proxy$file"; done
    mkdir -p "$work/proxy"/{etc,var/lib/nginx}
    echo nobody:x:65534:65534::/: >"$work/proxy/etc/passwd"
    echo nogroup:x:65534: >"$work/proxy/etc/group"
    cat >"$work/proxy/nginx.conf" <<END
daemon off;
pid /nginx.pid;
events {}
http {
    access_log off;
    $1
    server { listen $PORT; location / { set \$servers $2; proxy_pass \$servers; } }
}
END
    pack_layer "$work/proxy" "$work/nginx"
    push_image "$PROXY_IMAGE" '["/bin/nginx", "-e", "stderr", "-c", "/nginx.conf"]' "$work/nginx"
    report behind_nginx 1
}
