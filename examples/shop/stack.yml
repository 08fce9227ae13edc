# The shop: a published web tier, an inner api, and a store that keeps its data.
services:
  web:
    image: shop/web:${VERSION:-v1}
    networks: [front]
    ports: ["18080:8080"]
    configs:
      - source: motd
        target: /etc/motd
    healthcheck:
      test: [CMD, /rswarm, testapp, --check]
      interval: 3s
      timeout: 10s
      retries: 3
      start_period: 30s
      start_interval: 50ms
    deploy:
      replicas: 3
      resources:
        limits: {cpus: 0.5, memory: 64m, pids: 64}
      restart_policy: {delay: 0s}
      update_config:
        order: start-first
        parallelism: 2
        monitor: 200ms
        failure_action: rollback
      rollback_config: {monitor: 200ms}

  api:
    image: shop/web:${VERSION:-v1}
    networks: [front, back]
    deploy:
      replicas: 2
      resources:
        limits: {memory: 64m}
      restart_policy: {delay: 0s}
      update_config: {monitor: 200ms}

  store:
    image: shop/web:${VERSION:-v1}
    networks: [back]
    volumes: ["data:/data"]
    secrets: [key]
    deploy:
      update_config: {monitor: 200ms}

networks:
  front:
  back:
    internal: true

volumes:
  data:

configs:
  motd:
    file: motd

secrets:
  key:
    file: key
