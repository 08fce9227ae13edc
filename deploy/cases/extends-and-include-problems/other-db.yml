services: {db: {image: two, user: db}}
