# Drives Nomad for three_hosts.sh. The variable NOMAD names the program. Its tasks run with the driver raw_exec: they have no
# image, file system or network of their own, which saves Nomad work that the others do.
# shellcheck shell=bash disable=SC2034,SC2154 # It shares variables with three_hosts.sh.

NOMAD=${NOMAD:-nomad}

version() { "$NOMAD" version | sed -n 's/^Nomad v//p'; }

# HOST PATH [OPTION OF CURL...]
api() { request "$1" "http://$(address "$1"):4646/v1/$2" "${@:3}"; }

run_daemon() {
    # Nomad must not look for updates, Consul, Vault or the metadata services of clouds. Some virtual machines do not tell their speed.
    cat >"$work/$1/nomad.hcl" <<SETTINGS
data_dir = "$work/$1/data"
bind_addr = "$(address "$1")"
disable_update_check = true
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
server {
  enabled = $([ "$1" -le 3 ] && echo true || echo false)
  bootstrap_expect = 3
  server_join { retry_join = ["$(address $(($1 % 3 + 1)))"], retry_interval = "1s" }
}
client {
  enabled = true
  network_interface = "eth0"
  cpu_total_compute = 10000
  options = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "raw_exec"
  }
}
plugin "raw_exec" { config { enabled = true } }
SETTINGS
    become "$1" "$NOMAD" agent -config "$work/$1/nomad.hcl" "${@:2}"
}

# The daemons find each other, and the tasks use the files of the machine.
form_cluster() { :; }

is_whole() {
    local host
    for host in "${HOSTS[@]}"; do
        api "$host" nodes | jq -e "map(select(.Status == \"ready\")) | length == ${#HOSTS[@]}" || return
    done
    api 1 operator/autopilot/health | jq -e '.Servers | map(select(.Voter and .Healthy)) | length == 3'
}

leader() { api 1 status/leader | sed -n 's/.*\.\([0-9]\):.*/\1/p' | grep .; }
write() { api "$1" "var/$2" -X PUT -d '{"Items": {"key": "x"}}'; }

# Nomad takes a whole job for each change, so these variables remember the job.
create() {
    job_tasks=$2 job_mark=$3 job_update=${4:+'"MinHealthyTime": 1000000'}
    submit "$1"
}
scale() {
    job_tasks=$2
    submit "$1"
}
update() {
    job_mark=$2
    submit "$1"
}
remove() { api 1 "job/$1?purge=true" -X DELETE >/dev/null; }
is_settled() { api 1 "job/$1/summary" | jq -e ".Summary.group.Running == $job_tasks" && is_deployed "$1"; }

# An update must wait until the last one has ended. The other services are never updated.
is_deployed() { [[ $1 != update* ]] || api 1 "job/$1/deployment" | jq -e '.Status == "successful"'; }

# The default reservations of 51 tasks would not fit on a small machine.
submit() {
    api 1 jobs -d @- >/dev/null <<JOB
{"Job": {"ID": "$1", "TaskGroups": [{
  "Name": "group", "Count": $job_tasks, "Update": {$job_update}, "EphemeralDisk": {"SizeMB": 10},
  "Tasks": [{
    "Name": "task", "Driver": "raw_exec", "KillSignal": "SIGKILL",
    "Config": {"command": "/bin/busybox", "args": ["sh", "$work/image/task", "$job_mark"]},
    "Resources": {"CPU": 10, "MemoryMB": 64}, "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1}
  }]
}]}}
JOB
}
