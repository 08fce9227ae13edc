services:
  db:
    image: db
    volumes: ["data:/data", "local:/local", "memory:/memory", "plain:/plain"]
  backup: {image: backup, volumes: ["data:/data:ro"]}
volumes:
  data:
    driver: local
    driver_opts: {type: nfs, o: "addr=192.0.2.9,rw", device: ":/data"}
  local:
    driver_opts:
      type: none
      o: bind
      device: /srv/local
  memory: {driver_opts: {type: tmpfs, device: tmpfs, o: size=8m}}
  plain: {driver_opts: {}, scope: node, size: 1g}
