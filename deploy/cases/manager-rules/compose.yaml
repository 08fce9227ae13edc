# Every cluster would refuse each of these.
services:
  web:
    image: "registry.example/web:${EMPTY}"
    working_dir: app
    stop_signal: SIGNOTHING
    environment:
      GOOD: "{{.Task.Slot}}"
      BAD: "{{.Task.Name"
    dns: [10.0.0.53, resolver]
    ports: ["8080:80", "4789:4789/udp"]
    volumes: ["data:/data", "other:/data/"]
    networks:
      back: {ipv4_address: 10.20.0.5}
    secrets: [empty, driven]
    deploy:
      resources:
        limits: {memory: 1k}
      placement:
        constraints: [node.role==worker, zone==a]
  twin:
    image: web
    ports: ["8081:80", "8080:80"]
    networks:
      back: {ipv4_address: 10.20.0.5}
      front: {ipv4_address: 10.30.0.5}
      bridge:
  report:
    image: web
    deploy:
      mode: replicated-job
      schedule: {cron: "0 0 30 2 *"}
networks:
  back:
    driver: macvlan
    ipam: {config: [{subnet: 10.20.0.0/24}]}
  front:
    ipam: {config: [{subnet: 10.20.0.0/16}, {subnet: 10.40.0.1/24}]}
  bridge: {external: true}
volumes:
  data:
  other:
secrets:
  empty: {environment: EMPTY}
  driven:
    driver: ../bin/sh
    driver_opts: {ttl: 10ms, on-change: reload}
