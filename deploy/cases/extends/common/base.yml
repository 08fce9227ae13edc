services:
  app:
    extends: {file: deeper/root.yml, service: root}
    command: serve
    environment: [ROLE=none]
    volumes: ["./data:/data"]
  unused:
    runtime: nvidia
