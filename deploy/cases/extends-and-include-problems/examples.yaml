--- # wrong: a circle of services
services: {a: {extends: b}, b: {extends: a}, c: {extends: c}}
--- # wrong: a circle through a file
services: {a: {extends: {file: circle.yml, service: x}}}
--- # wrong: nothing to extend
services:
  a: {extends: nobody}
  b: {extends: {file: absent.yml, service: x}}
  c: {extends: {file: circle.yml, service: nobody}}
  d: {extends: {file: circle.yml}}
--- # wrong: a circle of files
include: [one.yml]
--- # wrong: nothing to include
include: [absent.yml, {env_file: x}, {path: db.yml, env_file: absent.env}]
--- # right: one file twice
include: [db.yml, db.yml]
--- # right: two files with one service
include: [db.yml, other-db.yml]
--- # right: an included service is extended
include: [db.yml]
services: {copy: {extends: db}}
