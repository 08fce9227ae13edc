services:
  app:
    image: app
  debug:
    image: debug
    profiles: [test, debug]
  gpu:
    image: gpu
    profiles: [gpu]
    runtime: nvidia
    networks: [models]
    secrets: [licence]
networks:
  models:
secrets:
  licence: {file: absent.txt}
