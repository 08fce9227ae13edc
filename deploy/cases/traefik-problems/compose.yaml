services:
  proxy:
    image: traefik
    command: --providers.docker --entrypoints.web.address=127.0.0.1:81 --entrypoints.http.address=:80 --entrypoints.https.address=:443
    environment: {TRAEFIK_PROVIDERS_REDIS_ENDPOINTS: "redis:6379"}
    ports: ["80:80", "443:443"]
  unknown:
    image: x
    labels:
      - traefik.http.routers.unknown.rule=Host(`unknown.test`)
      - traefik.http.routers.unknown.middlewares=limit
      - traefik.http.middlewares.limit.inflightreq.amount=5
  digest:
    image: x
    labels:
      - traefik.http.routers.digest.rule=Host(`digest.test`)
      - traefik.http.routers.digest.middlewares=digest
      - traefik.http.middlewares.digest.digestauth.users=a:b:c
  two-logins:
    image: x
    labels:
      - traefik.http.routers.two.rule=Host(`two.test`)
      - traefik.http.routers.two.middlewares=a,b
      - traefik.http.middlewares.a.basicauth.users=a:b
      - traefik.http.middlewares.b.forwardauth.address=http://digest
  no-users:
    image: x
    labels:
      - traefik.http.routers.realm.rule=Host(`realm.test`)
      - traefik.http.routers.realm.middlewares=realm
      - traefik.http.middlewares.realm.basicauth.realm=shop
  outside:
    image: x
    labels:
      - traefik.http.routers.outside.rule=Host(`outside.test`)
      - traefik.http.routers.outside.middlewares=sso
      - traefik.http.middlewares.sso.forwardauth.address=https://sso.test/check
  depth:
    image: x
    labels:
      - traefik.http.routers.depth.rule=Host(`depth.test`)
      - traefik.http.routers.depth.middlewares=office
      - traefik.http.middlewares.office.ipallowlist.sourcerange=10.0.0.0/8
      - traefik.http.middlewares.office.ipallowlist.ipstrategy.depth=2
  circle:
    image: x
    labels:
      - traefik.http.routers.circle.rule=Host(`circle.test`)
      - traefik.http.routers.circle.middlewares=circle
      - traefik.http.middlewares.circle.chain.middlewares=circle
  strip:
    image: x
    labels:
      - traefik.http.routers.strip.rule=Host(`strip.test`) && PathPrefix(`/xy`)
      - traefik.http.routers.strip.middlewares=strip
      - traefik.http.middlewares.strip.stripprefix.prefixes=/x
  method:
    image: x
    labels:
      - traefik.http.routers.method.rule=Host(`method.test`) && Method(`GET`)
  private:
    image: x
    labels:
      - traefik.http.routers.private.rule=Host(`private.test`)
      - traefik.http.routers.private.entrypoints=web
  lonely:
    image: x
    labels:
      - traefik.http.routers.lonely.rule=Host(`lonely.test`)
      - traefik.http.routers.lonely.entrypoints=http
      - traefik.http.routers.lonely.middlewares=secure
      - traefik.http.middlewares.secure.redirectscheme.scheme=https
  twins:
    image: x
    labels:
      - traefik.http.routers.twin.rule=Host(`twin.test`)
      - traefik.http.routers.twin.tls=true
      - traefik.http.routers.twin2.rule=Host(`twin.test`)
      - traefik.http.routers.twin2.middlewares=a
  shadow:
    image: x
    labels:
      - traefik.http.routers.shadow.rule=Host(`shadow.test`)
      - traefik.http.routers.shadow.priority=99
      - traefik.http.routers.shadow.middlewares=a
      - traefik.http.routers.open.rule=Host(`shadow.test`) && PathPrefix(`/x`)
  letters:
    image: x
    labels:
      - traefik.http.routers.letters.rule=Host(`letters.test`)
      - traefik.http.routers.admin.rule=Host(`letters.test`) && PathPrefix(`/admin`)
      - traefik.http.routers.admin.middlewares=a
