services:
  app:
    image: app
    command: serve
    ports: ["80:80"]
    dns: [10.0.0.1]
    cap_add: [NET_ADMIN]
    environment: {A: "1", B: "2"}
    networks: {default: {aliases: [one]}}
    logging: {driver: json-file, options: {max-size: 1m}}
    configs: [{source: a, target: /etc/app}]
  old:
    image: old
configs:
  a: {content: a}
