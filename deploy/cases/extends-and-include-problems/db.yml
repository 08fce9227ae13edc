services: {db: {image: one}}
