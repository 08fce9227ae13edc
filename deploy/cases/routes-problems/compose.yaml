services:
  web:
    image: web
    routes:
      - fine.example.com
      - https://shop.example.com/x
      - shop.example.com:8080
      - twice.example.com/a
      - Twice.example.com/a/
      - {host: a.example.com, auth: {basic: nobody}, tls: {secret: nothing}}
      - {host: b.example.com, auth: {forward: "http://login/check"}}
      - {host: c.example.com, auth: {forward: "https://web/check"}}
    allow_from: [web, wbe]
