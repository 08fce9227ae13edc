# Compose's reading shortens the name of the second service. Its problem still has its place in the file.
services:
  web: {image: app}
  consumer-of-the-subscriptions-to-the-counters-of-all-generic-metrics:
    image: app
    deploy: {placement: {constraints: [node.colour==red]}}
  db: {image: db}
