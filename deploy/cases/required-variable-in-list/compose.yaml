# Each missing variable is one problem, although its entry then has no value.
services:
  app:
    image: app
    environment:
      - TOKEN=${NO_TOKEN:?}
    ports:
      - ${NO_PORT:?choose a port}:80
