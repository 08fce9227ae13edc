services:
  db: {image: x, volumes: ["data:/data", "wal:/wal"]}
  # These two are fenced with db, because wal is in the group of data.
  archiver: {image: x, volumes: ["wal:/wal:ro"]}
  patient: {image: x, volumes: ["wal:/wal:ro"], deploy: {on_disconnect: {stop_after: 1m}}}
  files: {image: x, volumes: ["uploads:/uploads"]}
volumes:
  data:
    max_pause: 5s
    standby: {interval: 30s, failover: auto}
    backup: {to: "s3://s3.example.com/shop", secret: restic, schedule: "@daily", keep: {daily: "7"}}
  wal:
  uploads: {external: true, standby: {}}
secrets:
  restic: {file: restic.env}
