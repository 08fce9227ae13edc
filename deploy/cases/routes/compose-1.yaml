services:
  web:
    image: web
    routes: [Shop.Example.com/, {host: shop.example.com, path: /admin, auth: {basic: users}}]
    deploy:
      replicas: 4
      update_config: {canary: 1, canary_weight: 10%, canary_judge: auto}
  base:
    image: api
    profiles: [never]
    routes: [shop.example.com/api, shop.example.com/v1]
  api:
    extends: base
    profiles: !reset []
    routes:
      - {host: shop.example.com, path: /api/, port: 9000, auth: {forward: "http://login:4180/check", headers: [X-User]}}
    deploy: {autoscale: {min: 0, max: 10, requests: 20, idle_after: 15m}}
  login: {image: login, allow_from: [], logins: {staff: {forward: "http://login/check"}}}
  db: {image: db, allow_from: [api, base]}
secrets:
  users: {environment: TOKEN}
  pem: {external: true, name: shop-pem}
