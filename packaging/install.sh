#!/bin/sh
# Installs rswarm from this folder: the program in /usr/local/bin, and a service for systemd or OpenRC. Repeat it to upgrade;
# containers go on meanwhile.
set -eu
cd "$(dirname "$0")"
[ "$(id -u)" = 0 ] || { echo "install.sh: run it as root" >&2; exit 1; }
root=${DESTDIR:-}
[ -n "$root" ] || ./check-firewall
[ -n "$root" ] || ./check-upgrade "$(./rswarm --version | cut -d " " -f 2)"
# The running daemon keeps the old file: a program in use cannot be written to, but it can be replaced.
mkdir -p "$root/usr/local/bin" "$root/usr/local/share/man/man1" "$root/etc/rswarm"
cp rswarm "$root/usr/local/bin/rswarm.new"
chmod 755 "$root/usr/local/bin/rswarm.new"
mv "$root/usr/local/bin/rswarm.new" "$root/usr/local/bin/rswarm"
cp man/* "$root/usr/local/share/man/man1/"
mkdir -p "$root/usr/local/share/doc/rswarm"
cp -R LICENSE notices "$root/usr/local/share/doc/rswarm/"
mkdir -p "$root/usr/share/bash-completion/completions"
cp completions/bash "$root/usr/share/bash-completion/completions/rswarm"
[ -e "$root/etc/rswarm/rswarm.toml" ] || cp rswarm.toml "$root/etc/rswarm/rswarm.toml"
if [ -n "$root" ] || [ -d /run/systemd/system ]; then
    mkdir -p "$root/etc/systemd/system"
    cp rswarm.service "$root/etc/systemd/system/"
    install -D -m 644 10-rswarm.network "$root/usr/local/lib/systemd/network/10-rswarm.network"
fi
if [ -x "$root/sbin/openrc-run" ]; then
    install -D -m 755 rswarm.openrc "$root/etc/init.d/rswarmd"
fi
if [ -z "$root" ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl enable rswarm
    systemctl restart rswarm
    ./release-links
    echo "rswarm runs. Next: rswarm swarm init"
elif [ -z "$root" ] && [ -e /run/openrc/softlevel ]; then
    rc-update add rswarmd default
    rc-service rswarmd restart
    # OpenRC reports only that its supervisor runs.
    /usr/local/bin/rswarm -H "${RSWARM_SOCKET:-/run/rswarm/rswarm.sock}" info >/dev/null
    echo "rswarm runs. Next: rswarm swarm init"
else
    echo "Installed. Start the daemon: rswarm daemon"
fi
