services:
  Web:
    build: app
  # The problems of a build count only if a deploy runs it.
  published:
    image: shop/published:1
    build: {context: gone, privileged: true}
  weekly:
    image: shop/weekly:1
    pull_policy: weekly
