# Install it, add a message, and upgrade it. The page is at port 8080 of each host.
#   rswarm up -f examples/board
#   rswarm exec --container render board_web.1 psql -c "insert into messages (text) values ('hello')"
#   rswarm up -f examples/board --set title=News --set db.maxConnections=50
title: Messages
web:
  image: busybox:musl
  replicas: 2
  port: 8080
db:
  image: postgres:17
  maxConnections: 100
  storage: 1Gi
