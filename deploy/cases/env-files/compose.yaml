services:
  app:
    image: app:${VERSION}-${TAG}
    env_file:
      - app.env
      - {path: raw.env, format: raw}
      - {path: absent.env, required: false}
    environment: [OWN=own, WINS=environment, NOWHERE]
    label_file: app.labels
    labels: {tier: own}
