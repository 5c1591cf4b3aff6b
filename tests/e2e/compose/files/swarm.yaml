services:
  web:
    image: app
    deploy:
      replicas: 6
      update_config: {parallelism: 2, delay: 70s, order: stop-first, failure_action: pause}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}
      placement:
        constraints: [node.role == worker, node.labels.disk==ssd, node.hostname != a.example]
        preferences: [{spread: node.labels.rack}]
        max_replicas_per_node: 2
  monitor: {image: app, deploy: {mode: global}}
  batch: {image: app, restart: "on-failure:2", deploy: {mode: replicated-job, replicas: 3}}
