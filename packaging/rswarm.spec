# `packaging/build` packs the files of the .deb with this: it defines `rswarm_version`, and `rswarm_deb` as the path of that package.
# The program is ready, and may be for another processor: no tool may strip it.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w9.zstdio

Name: rswarm
Version: %{rswarm_version}
Release: 1
Summary: Runs containers on a cluster of hosts
License: Apache-2.0
AutoReqProv: no
Recommends: ca-certificates

%description
rswarm runs containers on many hosts: services, rolling updates, load balancing,
secrets and volumes, in the spirit of Docker Swarm. One binary is the command
line, the manager and the agent of each host. Docker is not needed.

%install
dpkg-deb -x "%{rswarm_deb}" "%{buildroot}"
mv "%{buildroot}/usr/share/zsh/vendor-completions" "%{buildroot}/usr/share/zsh/site-functions"

%files
/usr/bin/rswarm
/usr/lib/rswarm
/usr/lib/systemd/network/10-rswarm.network
/usr/lib/systemd/system/rswarm.service
%dir /etc/rswarm
%config(noreplace) /etc/rswarm/rswarm.toml
/usr/share/bash-completion/completions/rswarm
/usr/share/fish/vendor_completions.d/rswarm.fish
/usr/share/zsh/site-functions/_rswarm
%doc /usr/share/man/man1/*
%license /usr/share/doc/rswarm

# The scripts do what those of the .deb do. The macros of systemd would not start the daemon.
# Their argument is the number of installed versions afterwards.
%pre
set -- %{rswarm_version}
%include packaging/check-firewall
%include packaging/check-upgrade

%post
if [ "$1" = 1 ] && command -v systemctl >/dev/null; then
    systemctl --quiet enable rswarm.service || true
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    # A daemon that is disabled and stopped stays so.
    if systemctl --quiet is-enabled rswarm.service || systemctl --quiet is-active rswarm.service; then
        systemctl restart rswarm.service || true
    fi
    /usr/lib/rswarm/release-links || true
fi
/usr/lib/rswarm/warn-of-old-program || true

%preun
if [ "$1" = 0 ] && command -v systemctl >/dev/null; then
    [ ! -d /run/systemd/system ] || systemctl stop rswarm.service || true
    systemctl --quiet disable rswarm.service || true
fi

%postun
# The data of the node stays: it has the volumes.
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
