name: shop
include:
  - db/db.yml
  - path: [cache/cache.yml, cache/more.yml]
    project_directory: db
    env_file: cache/cache.env
services:
  db:
    user: "70"
