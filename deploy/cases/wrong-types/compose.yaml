services:
  a: text
  b:
    image: [a]
    command: {a: b}
    environment: [1, {a: b}, =x]
    ports: ["x", "80/xyz", 70000, {published: 80}, {target: 80, published: 8001-8000}, "8000-8002:80-81", "target=80"]
    volumes: ["a:b:c:d", ":/x:ro", "data:/data:what", {type: bind, target: /x}, {type: npipe, source: a, target: b}, {type: volume, tmpfs: {size: 1}}, {target: /x}]
    healthcheck: {test: [curl], interval: 10, retries: many, timeout: -1s}
    readiness: {tcp: 70000, http: {path: x, status: 2xx, scheme: ftp}, start_period: 1s}
    deploy:
      replicas: -1
      mode: other
      resources: {limits: {cpus: lots, memory: 1x, pids: x}}
      update_config: {max_failure_ratio: 2, order: random, parallelism: 1.5}
      rollback_config: {failure_action: rollback}
      restart_policy: {condition: always, delay: soon}
      on_disconnect: drop
      schedule: {timezone: UTC, history: 0, concurrency: maybe, starting_deadline: soon}
    restart: sometimes
    secrets: [{source: x, mode: "999"}, {source: x, uid: me}]
    ulimits: {nofile: {soft: 1}, nproc: many}
    extra_hosts: [nohost, 5]
    init: maybe
    entrypoint: "a 'b"
    oom_score_adj: 5000
    hostname: true
    stop_grace_period: [1]
    tty: {}
    networks: 5
    dns: {}
    logging: []
networks: []
