include: [one.yml]
