services:
  app:
    image: app
    network_mode: service:vpn
    pid: service:vpn
    restart: always
    volumes_from: [vpn]
    depends_on: {vpn: {condition: service_started}, db: {condition: service_healthy}}
  db: {image: db}
  debug: {image: debug, network_mode: "service:vpn", profiles: [debug]}
  user: {image: user, depends_on: [app]}
  vpn: {image: vpn, volumes: [/state], depends_on: [db]}
