# The large programs are mounted, because an emulated guest needs minutes to pack and unpack them. Its speed explains the long times too.
x-programs:
  - &usr /packages/programs/usr:/usr:ro
  - &lib /packages/programs/lib:/lib:ro
  - &lib64 /packages/programs/lib64:/lib64:ro
x-check: &check {interval: 10s, timeout: 10s, retries: 12, start_period: 10m, start_interval: 2s}

services:
  etcd:
    image: nginx
    hostname: "etcd-{{.Task.Slot}}"
    command: /usr/bin/etcd
    stop_signal: SIGTERM
    stop_grace_period: 1m
    environment:
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /member/data
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd-{{.Task.Slot}}:2380"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
      ETCD_PRE_VOTE: "true"
      ETCD_HEARTBEAT_INTERVAL: "300"
      ETCD_ELECTION_TIMEOUT: "3000"
    healthcheck: {<<: *check, http: 2379/health}
    # The client asks each member by itself.
    ports: [{published: 2379, target: 2379, mode: host}]
    volumes: [*usr, *lib, *lib64, "member:/member"]
    deploy: {replicas: 3}
  db:
    image: postgres
    # Each row names the host that has written it.
    hostname: "on-{{.Node.Hostname}}"
    command: postgres -c shared_buffers=8MB
    stop_grace_period: 1m
    environment: {POSTGRES_PASSWORD: test}
    healthcheck: {<<: *check, tcp: 5432}
    ports: ["5432:5432"]
    volumes: [*usr, *lib, *lib64, "data:/var/lib/postgresql/data"]
  web:
    image: nginx
    command: [sh, -c, "echo Hello >/index.html; exec busybox httpd -f -h /"]
    healthcheck: {<<: *check, http: 80/}
    ports: ["8000:80"]
    deploy: {replicas: 3}

volumes:
  member: {name: "etcd-{{.Task.Slot}}"}
  data: {standby: {}}
