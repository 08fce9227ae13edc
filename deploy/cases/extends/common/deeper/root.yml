services:
  root:
    image: app:${TAG}
    env_file: root.env
    dns: 10.0.0.1
