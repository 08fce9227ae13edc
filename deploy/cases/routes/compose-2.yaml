services:
  web:
    routes:
      - {host: shop.example.com, sticky: true}
      - {host: www.example.com, redirect_to: shop.example.com, tls: {secret: pem}}
  db:
    allow_from: [api, monitor_exporter]
