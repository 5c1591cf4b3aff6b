services:
  string: {image: app, command: 'serve --name "a b" c\ d "" #channel'}
  list: {image: app, command: [sh, -c, "a && b"]}
  folded:
    image: app
    command: >
      sh -c 'echo $$HOME &&
        exec serve'
  both: {image: app, entrypoint: /init -v, command: [serve]}
  cleared: {image: app, entrypoint: "", command: serve}
