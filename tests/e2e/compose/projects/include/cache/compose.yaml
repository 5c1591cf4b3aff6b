services:
  cache: {image: cache, volumes: ["./cache:/cache"]}
