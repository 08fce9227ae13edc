http:
  middlewares:
    all: {chain: {middlewares: [browser, small]}}
    browser: {headers: {stsSeconds: 3600, contentTypeNosniff: true}}
    small: {compress: {}}
    office: {ipAllowList: {sourceRange: [10.0.0.0/8]}}
  routers:
    admin: {rule: "Host(`shop.test`) && PathPrefix(`/admin/`)", service: shop@docker, middlewares: [office]}
tls:
  stores: {default: {defaultCertificate: {certFile: /shop.crt, keyFile: /shop.key}}}
