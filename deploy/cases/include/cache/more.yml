services:
  cache:
    volumes: ["./cache:/data"]
