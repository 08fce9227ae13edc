version: "3.8"
x-common: &common
  environment: {A: 1}
services:
  web:
    image: web:${TAG}
    entrypoint: /bin/sh -c "echo 'a b'"
    command: ["run", "--port", 8080]
    environment:
      OCTAL: 0440
      FLOAT: 3.10
      EXP: 1e3
      YES: yes
      BOOL: true
      NAMED:
      TOKEN:
      EMPTY: ""
    env_file: [a.env]
    hostname: "web-{{.Task.Slot}}"
    extra_hosts: ["db:10.0.0.1", "six=::1"]
    dns: 1.1.1.1
    dns_search: [a.example, b.example]
    dns_opt: ["ndots:2"]
    healthcheck:
      test: curl -f http://localhost/
      interval: 1m30s
      timeout: 10s
      retries: 3
      start_period: 40s
      start_interval: 1s
    readiness: {http: {port: 80, path: "/ready?deep=1", status: 200-204, scheme: http}, interval: 2s, timeout: 1s, retries: 1, start_interval: 100ms}
    pre_start: [{command: "migrate --up 'a b'"}, {command: [seed], user: "1000", working_dir: /seed, environment: {TOKEN: , A: 1}}]
    post_start: [{command: [warm, up], environment: [B=2]}]
    pre_stop: [{command: [bye]}]
    labels: [com.example.a=1, com.example.b]
    logging: {driver: json-file, options: {max-size: 10m, max-file: 3}}
    networks:
      front: {aliases: [www]}
      back:
    ports:
      - 80
      - "8000-8001:9000-9001/udp"
      - "127.0.0.1:8080:80"
      - {target: 443, published: "8443", protocol: tcp, mode: host, name: https}
    volumes:
      - data:/data:ro
      - ./conf:/conf
      - ~/x:/x:rshared
      - /anonymous
      - {type: tmpfs, target: /run, tmpfs: {size: 64m, mode: 1770}}
      - {type: bind, source: ../up, target: /up, bind: {propagation: shared, create_host_path: true}, read_only: yes}
      - {type: volume, source: data, target: /sub, volume: {nocopy: true, subpath: a/b, labels: {l: 1}}}
      - {type: volume, source: shared, target: /shared}
    tmpfs: /tmp:size=1m,mode=1777,noexec
    secrets:
      - token
      - {source: cert, target: /etc/cert, uid: "103", gid: 104, mode: 0400}
    configs: [site]
    depends_on: {other: {condition: service_started, required: false, restart: false}}
    user: "1000:1000"
    group_add: [audio, 44]
    working_dir: /w
    stop_signal: SIGINT
    stop_grace_period: 1m
    storage_opt: {size: 2g}
    tty: true
    stdin_open: on
    read_only: "true"
    init: no
    sysctls: {net.core.somaxconn: 1024}
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    oom_score_adj: -500
    deploy:
      mode: replicated
      replicas: 3
      labels: {tier: front}
      placement:
        constraints: [node.role==worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
        strategy: binpack
        affinity: [service==everywhere, "service != other_db"]
      resources:
        limits: {cpus: 0.5, memory: 50M, pids: 100}
        reservations: {cpus: "0.25", memory: 20m, generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m, max_delay: 5m, reset_after: 10m}
      update_config: {parallelism: 2, delay: 10s, failure_action: rollback, monitor: 200ms, max_failure_ratio: .3, order: start-first, canary: 1, progress_deadline: 90s}
      rollback_config: {parallelism: 0, failure_action: continue, order: stop-first, progress_deadline: 0s}
      on_disconnect: {stop_after: 1m}
      autoscale: {min: 2, max: 8, cpu: 60%, memory: 80, scale_down_after: 90s}
      priority: 90
  everywhere:
    <<: *common
    image: img
    deploy: {mode: global, on_disconnect: keep, endpoint_mode: dnsrr}
    healthcheck: {disable: true}
    readiness: {test: ["CMD", "ask"]}
    restart: on-failure:4
  probed:
    image: img
    healthcheck: {tcp: 5432, interval: 3s}
    readiness: {http: 8080/ready}
    deploy: {endpoint_mode: vip}
  nightly:
    image: job
    deploy:
      mode: replicated-job
      replicas: 6
      max_concurrent: 2
      schedule: {cron: "30 2 * * mon-fri", timezone: Europe/Berlin, concurrency: replace, history: 30, starting_deadline: 10m}
  sweep:
    image: job
    deploy: {mode: global-job, schedule: "@hourly"}
networks:
  front: {driver: overlay, driver_opts: {encrypted: ""}, internal: true, attachable: true, labels: {n: 1}, ipam: {config: [{subnet: 10.77.0.0/24}]}}
  back: {external: true, name: shared-back}
  unused:
volumes:
  data: {driver: local, driver_opts: {type: tmpfs, device: tmpfs}, labels: {v: 1}}
  shared: {external: {name: outside}}
secrets:
  token: {environment: TOKEN, labels: {s: 1}}
  cert: {external: true}
configs:
  site: {file: ./site.conf, name: site-1, template_driver: golang}
  inline: {content: "hello $TAG"}
