services:
  web:
    image: app
    volumes: [&work {type: scratch, source: work, target: /work}]
    startup: {http: {port: 443, scheme: https, headers: [{name: Host, value: a}]}, delay: 1s}
    companions:
      - name: fill
        role: init
        build: tools
        volumes: [*work, "./side.env:/etc/side.env:ro", "./out:/out", /cache]
      - name: side
        image: old
        expand_variables: true
        fs_group: 0
        env_file: side.env
        environment: [B=1, TOKEN, "A=$$(B):$$(TOKEN)"]
        secrets: [{source: empty, variable: TOKEN}, binary]
        readiness: {grpc: 9000, successes: 2}
        mem_limit: 64m
secrets:
  empty: {content: ""}
  binary: {content_base64: AP8=}
