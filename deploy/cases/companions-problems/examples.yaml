--- # refused: what a sidecar cannot do
services:
  a: {image: x}
  b: {image: x, network_mode: "service:a", ports: [80], deploy: {replicas: 2}, working_dir: here}
  c: {image: x, network_mode: "service:a", pid: "service:a", depends_on: {b: {condition: service_healthy}}}
  d: {image: x, network_mode: "service:b"}
  e: {image: x, ipc: "service:a", depends_on: {b: {condition: service_completed_successfully}}}
--- # wrong: the joined service is not active
services:
  a: {image: x, profiles: [off]}
  b: {image: x, network_mode: "service:a"}
--- # wrong: settings of companions
services:
  a:
    image: x
    companions:
      - {name: b, volumes: ["none:/data"], env_file: none.env}
      - {name: c, image: x, role: init, readiness: {tcp: 80}, secrets: [{source: s, variable: S, target: s}]}
      - {name: main, image: x}
secrets: {s: {content_base64: "private!"}}
--- # wrong: a dollar sign in a secret
services: {a: {image: x, secrets: [s]}}
secrets: {s: {content: "private${"}}
