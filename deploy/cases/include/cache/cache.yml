services:
  cache:
    image: cache:${VERSION}
