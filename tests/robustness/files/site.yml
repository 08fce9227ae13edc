services:
  web:
    image: 127.0.0.1:5000/app:1
    command: [serve, site_web]
    environment: [VERSION]
    secrets: [key]
    configs: [{source: key, target: /site.yml}]
    # With two published ports, the route takes the port that the image exposes.
    ports: ["8001:8080", "8009:8081"]
    routes: [{host: web.test, tls: "off"}]
    healthcheck: {http: 8080/, interval: 5s, start_period: 1m, start_interval: 300ms, timeout: 20s}
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback, monitor: 1s, progress_deadline: 30s}
      rollback_config: {order: start-first, monitor: 1s}
  feed:
    image: 127.0.0.1:5000/app:1
    command: [serve, site_feed]
    environment: [VERSION]
    ports: ["8002:8080"]
    routes: [{host: feed.test, port: 8080, tls: "off"}]
    healthcheck: {http: 8080/, interval: 5s, start_period: 1m, start_interval: 300ms, timeout: 20s}
    stop_grace_period: 40s
    deploy: {update_config: {monitor: 1s}}
secrets:
  key: {file: key}
configs:
  key: {file: site.yml}
