services:
  web:
    routes:
      - {host: shop.example.com, sticky: true, auth: {use: staff}}
      - {host: www.example.com, redirect_to: shop.example.com, tls: {secret: pem}}
  db:
    allow_from: [api, monitor_exporter]
  login:
    logins: {staff: {basic: users}}
