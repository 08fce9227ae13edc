# The web server of BusyBox, with a script that calls psql.
ARG POSTGRES_IMAGE=postgres:17
ARG BUSYBOX_IMAGE=busybox:musl
FROM $BUSYBOX_IMAGE AS busybox

FROM $POSTGRES_IMAGE
COPY --from=busybox /bin/busybox /usr/local/bin/
COPY --chmod=755 notes.sh /www/cgi-bin/index.cgi
USER nobody
ENTRYPOINT ["busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
