services:
  web:
    image: 127.0.0.1:5000/app:1
    command: [serve, brief_web]
    restart: always
    volumes: ["data:/data"]
volumes:
  data: {}
