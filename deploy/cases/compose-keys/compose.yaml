# The effect of the keys that Swarm drops, and of those that mean the same as others.
services:
  db:
    image: db
    restart: always
    platform: linux/x86_64
    entrypoint: ""
    command: serve
    environment: {GREETING: "Hello {{.Task.Slot}}"}
    privileged: true
    devices: ["/dev/zero:/dev/stick:r"]
    shm_size: 256mb
    pid: host
    ipc: host
    uts: host
    cgroup: host
    cgroup_parent: /shop
    cpu_shares: 512
    cpuset: 0-1
    mem_swappiness: 5
    oom_kill_disable: true
    security_opt: ["seccomp:unconfined", "apparmor=unconfined", systempaths=unconfined]
    blkio_config: {weight: 300, device_read_bps: [{path: /dev/sda, rate: 1k}], device_write_iops: [{path: /dev/sda, rate: 30}]}
    volumes: [/var/lib/db, "files:/files"]
  backup:
    image: backup
    restart: always
    command: "save #1 && sleep"
    scale: 2
    cpu_quota: 50000
    mem_limit: 64m
    memswap_limit: 96m
    mem_reservation: 32m
    pids_limit: 99
    gpus: all
    dns_search: ""
    volumes_from: ["db:ro"]
    volumes: ["files:/files"]
    deploy: {resources: {reservations: {memory: 32m, devices: [{driver: nvidia, capabilities: [compute], count: 2}]}}}
volumes:
  files: {driver_opts: {type: "${EMPTY}", o: "${EMPTY}", device: "${EMPTY}"}}
