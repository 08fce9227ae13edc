services:
  proxy:
    image: traefik:v3.1
    ports: ["80:8000", "443:8443"]
    volumes: ["./proxy:/etc/traefik"]
  shop:
    image: shop
    labels:
      - traefik.http.routers.shop.rule=Host(`shop.test`)
      - traefik.http.services.shop.loadbalancer.server.port=8443
      - traefik.http.services.shop.loadbalancer.server.scheme=https
  wiki:
    image: wiki
    labels:
      - traefik.http.routers.wiki.rule=Host(`wiki.test`)
      - traefik.http.routers.wiki.middlewares=staff
  broker:
    image: broker
    labels:
      - traefik.tcp.routers.broker.rule=HostSNI(`broker.test`)
      - traefik.tcp.routers.broker.tls.passthrough=true
      - traefik.tcp.services.broker.loadbalancer.server.port=8883
