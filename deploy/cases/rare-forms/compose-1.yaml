# Forms that the other cases leave out: missing parts, empty mappings, and objects with names of their own.
services:
  web:
    image: a
    environment: [B, "A=1=2", C=]
    env_file: [b.env, b.env]
    healthcheck: {test: [], interval: 5s}
    readiness: {http: {port: 80, status: 204}}
    security_opt: [seccomp=x, no-new-privileges:false, "no-new-privileges=true", label=y]
    networks: {default: {aliases: [z]}, n: {ipv4_address: 10.0.0.5, ipv6_address: "fd00::5", aliases: [q, r]}, m: }
    volumes: ["v:/v", "ext:/ext:ro,nocopy", {type: tmpfs, target: /t}, {type: volume, target: /anon}, {type: volume, source: v2, target: /v2, volume: {labels: {a: b}}}]
    tmpfs: ["/a", "/b:ro,size=1m"]
    secrets: [s, {source: e, mode: 0400}]
    configs: [{source: c}, {source: c, target: /etc/c, uid: 3, gid: 4, mode: "0600"}]
    depends_on: [job, other]
    restart: "no"
    ports: [{target: 53, published: 0, protocol: udp}, {target: 80, published: "8000-8002", mode: host, proxy_protocol: v2, host_ip: 127.0.0.1}]
    logging: {driver: gelf, options: {tag: x, gelf-address: "udp://logs:12201"}}
    init: yes
    dns: [1.1.1.1, 9.9.9.9]
    extra_hosts: {a: 10.0.0.1, b: ["::1", 10.0.0.2], c: host-gateway}
    deploy:
      labels: {com.docker.stack.image: mine, com.docker.stack.namespace: mine}
      restart_policy: {max_attempts: 99}
      resources: {limits: {pids: -1, memory: 1.5g}, reservations: {generic_resources: [{discrete_resource_spec: {kind: ssd, value: 1}}, {discrete_resource_spec: {kind: none}}, {}], devices: [{driver: nvidia, count: 2, capabilities: [compute, gpu]}, {capabilities: [gpu]}, {capabilities: [tpu]}, {}]}}
      placement: {preferences: [{spread: node.labels.a}, {}, {spread: node.labels.b}], affinity: ["service==other", "service != unknown"]}
      update_config: {}
      rollback_config: {max_failure_ratio: 0.25, monitor: 0s}
      on_disconnect: {}
      autoscale: {min: 1, max: 2, cpu: 50}
  job: {image: a, deploy: {mode: replicated-job, restart_policy: {}, schedule: {cron: "@daily", history: 3}}}
  other: {image: a, restart: always, networks: [], deploy: {endpoint_mode: vip, update_config: {failure_action: continue, parallelism: 0}}, healthcheck: {disable: true, tcp: 1, http: "2"}, user: 5}
  third: {image: a, restart: "on-failure:3", depends_on: {ghost: {condition: service_healthy, required: false}, web: {condition: service_healthy}}, pre_stop: [{command: x, environment: [TOKEN, NOTHING, Q=1]}], deploy: {replicas: 0, resources: {limits: {}}, on_disconnect: keep, priority: 3}, readiness: {tcp: 9, retries: 2}}
  fourth: {image: a, networks: [m, m, n], deploy: {mode: global-job, restart_policy: {condition: none}}}
  sixth: {image: a, networks: [host], deploy: {placement: {rebalance: on-join}}}
networks:
  n: {enable_ipv6: true, driver: overlay, ipam: {config: [{gateway: 10.0.0.1}, {subnet: 10.0.0.0/24}, {subnet: "fd00::/64"}]}}
  m: {external: true}
  host: {external: {name: host}}
  x: {external: false, name: y}
volumes:
  v: {name: real, labels: {a: 1}}
  v2: {driver: nfsthing, driver_opts: {a: b}, labels: {a: c, d: e}}
  ext: {external: true, name: there}
secrets:
  s: {environment: TOKEN, name: sss}
  e: {external: {}, name: eee}
configs:
  c: {content: ""}
