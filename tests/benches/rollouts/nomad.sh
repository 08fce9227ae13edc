# Drives Nomad for five_hosts.sh, with its driver `docker` and a dockerd on each host. Nomad has no load balancer, so a system job runs
# nginx on each host, and a template gives it the tasks that Nomad has registered.
# shellcheck shell=bash disable=SC2154 # It shares variables with five_hosts.sh.

# shellcheck source=tests/benches/systems/nomad.sh
. "$here/systems/nomad.sh"
# shellcheck source=tests/benches/rollouts/proxy.sh
. "$here/rollouts/proxy.sh"

NEEDS+=(dockerd iptables unpigz nginx)

start_daemons() {
    local host
    for host in "${HOSTS[@]}"; do
        become "$host" "$here/dockerd.sh" "$work/$host/docker" --insecure-registry "$REGISTRY" >"$work/log-docker$host" 2>&1 </dev/null &
        disown
    done
    for host in "${HOSTS[@]}"; do
        cat >"$work/$host/docker.hcl" <<END
client {
  servers = ["$(address 1)", "$(address 2)", "$(address 3)"]
  options = { "driver.allowlist" = "docker" }
}
plugin "docker" { config { endpoint = "unix://$work/$host/docker/docker.sock" } }
END
        # Nomad would look for a missing dockerd again only after 30 s.
        await request "$host" --unix-socket "$work/$host/docker/docker.sock" http://localhost/info
        start_daemon "$host" -config "$work/$host/docker.hcl"
    done
}

# Runs the job of the standard input, and waits for its deployment.
run_job() (become 1 timeout --foreground "$COMMAND_LIMIT" "$NOMAD" job run -address "http://$(address 1):4646" -)

roll_out() {
    run_job <<END
job "web" {
  group "web" {
    count = $TASKS
    network {
      port "http" { to = 80 }
    }
    service {
      name     = "web"
      port     = "http"
      provider = "nomad"
    }
    task "web" {
      driver = "docker"
      config {
        image = "$1"
        ports = ["http"]
      }
    }
  }
}
END
}

serve() {
    push_proxy 'upstream web { include /local/servers; }' http://web
    roll_out "$1" >>"$work/log-command"
    # Without `wait` and `splay`, nginx would learn of each change 5 to 10 s late.
    run_job >>"$work/log-command" <<END
job "proxy" {
  type = "system"
  group "proxy" {
    network {
      port "http" { static = $PORT }
    }
    task "proxy" {
      driver = "docker"
      config {
        image = "$PROXY_IMAGE"
        ports = ["http"]
      }
      template {
        data          = "{{ range nomadService \"web\" }}server {{ .Address }}:{{ .Port }};{{ end }}"
        destination   = "local/servers"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        wait {
          min = "10ms"
          max = "50ms"
        }
      }
    }
  }
}
END
}
