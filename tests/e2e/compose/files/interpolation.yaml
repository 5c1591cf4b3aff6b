services:
  a:
    image: app:${TAG}
    ports: ["${PORT}:80"]
    read_only: ${UNSET:-true}
    deploy:
      replicas: ${UNSET:-2}
    environment:
      PLAIN: $TAG/${TAG}x $UNSET $DERIVED
      DEFAULTS: ${EMPTY:-a} ${EMPTY-b} ${UNSET-c} ${TAG:-d}
      ALTERNATIVES: ${EMPTY:+a} ${EMPTY+b} ${UNSET+c} ${TAG:+d}
      REQUIRED: ${TAG:?missing} ${EMPTY?missing}
      NESTED: ${UNSET:-${EMPTY:-${TAG}}-x} ${UNSET:-{y}}
      LITERAL: $$TAG $${TAG} $$$TAG 5$ $1
