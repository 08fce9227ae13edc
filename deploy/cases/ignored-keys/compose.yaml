name: mine
services:
  web:
    image: a
    build: .
    container_name: w
    devices: ["/dev/x"]
    domainname: d
    external_links: [x]
    ipc: host
    links: [db]
    mac_address: "00:11"
    network_mode: host
    pid: host
    privileged: true
    security_opt: [x]
    shm_size: 64m
    userns_mode: host
    cgroup_parent: /x
    cgroupns_mode: host
    isolation: default
    credential_spec: {file: x}
    networks: {n: {ipv4_address: 10.9.0.5}}
    secrets: [{source: s, mode: 440}]
  db: {image: b}
networks: {n: {ipam: {driver: default, config: [{subnet: 10.9.0.0/24, gateway: 10.9.0.1}]}}}
secrets: {s: {external: true}}
