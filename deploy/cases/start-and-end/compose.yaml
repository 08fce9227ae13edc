services:
  db: {image: a, restart: unless-stopped}
  seed: {image: a, links: ["db:database"], volumes_from: ["tool:ro"]}
  tool: {image: a, volumes: ["/opt:/opt"], deploy: {replicas: 1}}
  spare: {image: a, restart: always, scale: 0}
  check: {image: a, restart: "no"}
  app:
    image: a
    deploy: {restart_policy: {condition: always}}
    links: [db]
    depends_on:
      db: {condition: service_healthy}
      tool: {condition: service_started, restart: true}
      spare: {condition: service_started}
      check: {condition: service_completed_successfully}
