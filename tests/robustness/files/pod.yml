x-container: &container
  image: 127.0.0.1:5000/app:1
  volumes: [{type: scratch, source: work, target: /work, scratch: {memory: true}}]
services:
  app:
    <<: *container
    command: [serve, pod_app]
    environment: [VERSION]
    secrets: [{source: word, variable: WORD}]
    ports: ["8011:8080"]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
    companions:
      # It takes a second, so that faults hit a task between two containers.
      - {<<: *container, name: init, role: init, command: [work, /work/runs, "1"]}
      - <<: *container
        name: early
        role: early
        command: [serve, pod_app.early]
        environment: [PORT=8081]
        startup: {tcp: 8081, interval: 300ms, timeout: 20s, retries: 200}
      - {<<: *container, name: sidecar, command: [serve, pod_app.sidecar], environment: [PORT=8082]}
secrets:
  word: {content: sesame}
