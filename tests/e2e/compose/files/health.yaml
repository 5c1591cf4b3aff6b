services:
  string: {image: app, healthcheck: {test: ready || exit 1, interval: 90s, timeout: 1500ms}}
  shell: {image: app, healthcheck: {test: [CMD-SHELL, ready $$USER], retries: 5, start_period: 1h2m}}
  exec: {image: app, healthcheck: {test: [CMD, /ready, "it's", a b], start_interval: 1s}}
  none: {image: app, ports: ["80:80"], healthcheck: {test: [NONE]}}
  disabled: {image: app, healthcheck: {disable: true}}
