services:
  proxy:
    image: traefik:v2.11
    command: [--providers.docker.exposedByDefault=false, "--entryPoints.tls.address=:443", "--entryPoints.web.address=:80"]
    ports: ["80:80", "443:443"]
    labels:
      traefik.enable: "true"
      traefik.http.routers.dashboard.rule: Host(`proxy.example.com`)
      traefik.http.routers.dashboard.service: api@internal
      traefik.http.middlewares.to-https.redirectscheme.scheme: https
      traefik.http.middlewares.office.ipAllowList.sourceRange: 192.0.2.0/24, 2001:db8::1
  web:
    image: web
    depends_on: [proxy]
    deploy:
      labels: [other=stays]
    labels:
      - traefik.enable=true
      - traefik.docker.network=public
      - traefik.http.routers.plain.rule=Host(`example.com`) || Host(`www.example.com`)
      - traefik.http.routers.plain.entrypoints=web
      - traefik.http.routers.plain.middlewares=to-https
      - traefik.http.routers.web.rule=Host(`example.com`, `www.example.com`)
      - Traefik.HTTP.Routers.web.entryPoints=tls
      - traefik.http.routers.web.tls.certresolver=acme
      - traefik.http.routers.web.middlewares=bare
      - traefik.http.middlewares.bare.redirectregex.regex=^https?://www\.(.+)
      - traefik.http.middlewares.bare.redirectregex.replacement=https://$${1}
      - traefik.http.routers.admin.rule=Host(`example.com`) && PathPrefix(`/admin/`)
      - traefik.http.routers.admin.middlewares=guard@docker
      - traefik.http.middlewares.guard.chain.middlewares=office,admins
      - traefik.http.middlewares.admins.basicauth.users=ann:$$2y$$05$$hash
      - traefik.http.services.web.loadbalancer.server.port=8080
      - traefik.http.services.web.loadbalancer.sticky.cookie.name=server
  api:
    image: api
    labels:
      traefik.enable: "true"
      traefik.http.routers.api.rule: Host(`api.example.com`) && PathPrefix(`/v1`)
      traefik.http.routers.api.tls: "true"
      traefik.http.routers.api.service: grpc
      traefik.http.routers.api.middlewares: sso,strip
      traefik.http.routers.api-http.rule: Host(`api.example.com`) && PathPrefix(`/v1`)
      traefik.http.routers.api-http.entrypoints: web
      traefik.http.routers.api-http.service: grpc
      traefik.http.routers.api-http.middlewares: https-redirect
      traefik.http.routers.status.rule: Host(`status.example.com`)
      traefik.http.routers.status.entrypoints: web
      traefik.http.routers.status.service: status
      traefik.http.services.grpc.loadbalancer.server.port: 9000
      traefik.http.services.grpc.loadbalancer.server.scheme: h2c
      traefik.http.services.status.loadbalancer.server.port: 9001
      traefik.http.middlewares.strip.stripprefix.prefixes: /v0,/v1
      traefik.http.middlewares.sso.forwardauth.address: http://gate:4180/check?a=b
      traefik.http.middlewares.sso.forwardauth.authResponseHeaders: X-User, X-Mail
  login:
    image: login
    networks: {default: {aliases: [gate]}}
    labels: ["traefik.http.routers.hidden.rule=Host(`hidden.example.com`)"]
