services:
  db: {image: x, container_name: home-postgres, hostname: pg, networks: [back], ports: ["5432:5432"]}
  app:
    image: x
    links: ["db:database"]
    networks: {back: , front: {gw_priority: 1}}
    ports: ["80", "80", {target: 81, published: "${EMPTY}"}]
  hub: {image: x, network_mode: host, ports: ["8123:8123"]}
  alone: {image: x, network_mode: none}
  outside: {image: x, network_mode: bridge, ports: ["127.0.0.1:8080:80"]}
networks:
  back: {driver: bridge, internal: true}
  front: {driver_opts: {encrypted: "yes", parent: ""}}
