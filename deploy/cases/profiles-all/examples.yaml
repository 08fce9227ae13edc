--- # right: a star enables all
services: {a: {image: x, depends_on: [b]}, b: {image: x, profiles: [tools]}}
