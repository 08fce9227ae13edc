# Traefik in front of a service whose updates lose no request: rswarm stack deploy -c stack.yml site
services:
  proxy:
    image: traefik:v3.7
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedbydefault=false
      # rswarm chooses a task for each connection. With idle connections, Traefik would stay with a task that stops.
      - --serverstransport.maxidleconnsperhost=-1
    ports: ["80:80"]
    volumes: ["/run/rswarm/docker-read.sock:/var/run/docker.sock"]
    deploy:
      placement: {constraints: [node.role == manager]}
  app:
    image: nginx
    healthcheck:
      test: curl -fs http://127.0.0.1/
      interval: 1s
    deploy:
      replicas: 3
      update_config: {order: start-first}
      labels:
        traefik.enable: "true"
        # Traefik uses the address of the service. Otherwise it uses those of the tasks, and learns of changes only every 15 s.
        traefik.swarm.lbswarm: "true"
        traefik.http.routers.app.rule: PathPrefix(`/`)
        traefik.http.services.app.loadbalancer.server.port: "80"
