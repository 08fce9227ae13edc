# A guestbook: nginx, an application, PostgreSQL with the entries, and Redis with the count of visits.
services:
  web:
    image: ${REGISTRY:-docker.io}/guestbook/web:${VERSION:-1}
    ports: ["8080:80"]
    networks: [front]
    configs:
      - {source: nginx, target: /etc/nginx/sites-enabled/guestbook}
    depends_on: [app]
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}

  app:
    image: ${REGISTRY:-docker.io}/guestbook/app:${VERSION:-1}
    networks: [front, back]
    secrets: [db-password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}

  db:
    image: ${REGISTRY:-docker.io}/guestbook/db:${VERSION:-1}
    networks: [back]
    secrets: [db-password]
    volumes: ["entries:/data"]
    stop_grace_period: 1m

  cache:
    image: ${REGISTRY:-docker.io}/guestbook/cache:${VERSION:-1}
    networks: [back]

networks:
  front:
  back:
    internal: true

volumes:
  entries:
    # Another node keeps a copy, which lacks at most a minute of writes.
    standby: {copies: 1, interval: 1m}
    backup:
      to: ${BACKUPS:-/var/backups/guestbook}
      secret: backup
      schedule: "0 3 * * *"
      keep: {daily: 7, weekly: 4}

configs:
  nginx:
    file: web/nginx.conf

secrets:
  db-password:
    file: db-password
  backup:
    file: backup-secret
