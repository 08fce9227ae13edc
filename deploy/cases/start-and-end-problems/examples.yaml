--- # right: the awaited service has no restart
services:
  migrate: {image: a}
  app: {image: a, depends_on: {migrate: {condition: service_completed_successfully}}}
--- # right: the awaited service is always restarted
services:
  migrate: {image: a, restart: always}
  app: {image: a, depends_on: {migrate: {condition: service_completed_successfully}}}
--- # refused: the health check is off
services:
  db: {image: a, healthcheck: {disable: true}}
  app: {image: a, depends_on: {db: {condition: service_healthy}}}
--- # wrong: a circle through links
services:
  db: {image: a, links: [app]}
  app: {image: a, depends_on: [db]}
--- # wrong: a service of another stack
services:
  app: {image: a, depends_on: [proxy]}
