services: {x: {extends: y}, y: {extends: {file: circle.yml, service: x}}}
