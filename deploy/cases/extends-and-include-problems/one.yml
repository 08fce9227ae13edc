include: [two.yml]
