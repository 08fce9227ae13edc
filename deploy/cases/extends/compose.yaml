services:
  web:
    extends: {file: common/base.yml, service: app}
    environment: {ROLE: web}
    ports: ["8080:80"]
  worker:
    extends: web
    command: work
    ports: !reset []
    dns: !override [10.0.0.2]
