--- # wrong: a dependency is disabled
services: {a: {image: x, depends_on: [b]}, b: {image: x, profiles: [tools]}}
--- # refused: all services are disabled
services: {a: {image: x, profiles: [one]}, b: {image: x, profiles: [two]}}
--- # refused: a refused key comes from a disabled service
services: {a: {extends: b, profiles: !reset []}, b: {image: x, profiles: [gpu], runtime: nvidia}}
--- # refused: the name of a disabled service begins the name of another
services: {a: {image: x, profiles: [one]}, a.b: {image: x, runtime: nvidia}}
--- # right: the empty name is active by default
services: {a: {image: x, depends_on: [b]}, b: {image: x, profiles: ["", tools]}}
--- # right: an optional dependency is disabled
services: {a: {image: x, depends_on: {b: {condition: service_started, required: false}}}, b: {image: x, profiles: [tools]}}
