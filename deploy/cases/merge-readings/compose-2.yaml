services:
  app:
    command:
    ports: ["81:80"]
    dns: !override [10.0.0.2]
    cap_add: !reset []
    environment: {A: !reset null}
    networks: {default: {aliases: [two]}}
    logging: {options: {max-file: "2"}}
    configs: [{source: a, target: /etc/other}]
---
services:
  old: !reset
