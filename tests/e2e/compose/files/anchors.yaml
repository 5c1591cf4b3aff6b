x-image: &image {image: app, user: "1"}
x-limits: &limits {mem_limit: 1g, user: "2"}
x-first: &first {<<: *image, working_dir: /a}
x-second: &second {<<: *limits, working_dir: /b}
services:
  a:
    <<: [*first, *second]
    environment: &variables {A: "1", B: "2"}
  b:
    image: own
    <<: *first
    environment: {<<: *variables, B: "3"}
