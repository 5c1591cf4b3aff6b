services:
  string: {image: app, env_file: local/first.env}
  list:
    image: app
    env_file: [local/first.env, ./local/second.env]
    environment: {OWN: own, HASH: null}
  long:
    image: app
    env_file:
      - {path: local/raw.env, format: raw}
      - {path: local/missing.env, required: false}
