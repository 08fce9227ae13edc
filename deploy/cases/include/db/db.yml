name: other
services:
  db:
    image: db:${VERSION}-${TAG}
    environment: [VERSION]
    configs: [settings]
configs:
  settings: {file: db.conf}
