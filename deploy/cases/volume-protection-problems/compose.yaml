services:
  a: {image: x, volumes: ["often:/1", "lossy:/2", "nowhere:/3", "keyless:/4", "never:/5", "local:/6", "remote:/7"]}
  b: {image: x, volumes: ["often:/1"]}
  kept: {image: x, volumes: ["auto:/data"], deploy: {on_disconnect: keep}}
volumes:
  often: {standby: {interval: 5s}}
  lossy: {standby: {interval: 10m, max_loss: 1m}}
  nowhere: {backup: {}}
  keyless: {backup: {to: /mnt/backups, secret: other}}
  never: {backup: {to: /mnt/backups, secret: restic, schedule: nightly}}
  local: {scope: node, standby: {}}
  remote: {driver: ceph, standby: {}}
  auto: {standby: {failover: auto}}
secrets:
  restic: {external: true}
