include:
  - db/compose.yaml
  - path: [cache/compose.yaml, cache/large.yaml]
    project_directory: shared
    env_file: cache/cache.env
services:
  web: {image: "web:${INNER:-unset}", depends_on: [db, cache]}
  db: {user: postgres}
