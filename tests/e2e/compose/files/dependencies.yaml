services:
  short: {image: app, depends_on: [db, cache]}
  long:
    image: app
    depends_on:
      db: {condition: service_healthy, restart: true}
      setup: {condition: service_completed_successfully}
  linked: {image: app, links: [cache, "db:database"]}
  setup: {image: app, restart: "no"}
  cache: {image: cache, restart: "no"}
  db: {image: db, healthcheck: {test: ready}}
