#!/bin/sh
# The program of the image `web`: `web NAME [PORT]` answers each request with its name, and goes on as `app serve NAME`.
echo "$1" >/own/index.html
/bin/busybox httpd -p "${2:-80}" -h /own && exec /bin/app serve "$1"
