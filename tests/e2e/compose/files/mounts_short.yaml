services:
  a:
    image: app
    volumes:
      - data:/data/
      - data:/view:ro,nocopy
      - data:/cache
      - /cache
      - ./local/conf/:/conf:z
      - ./local/conf/app.conf:/etc/app.conf:ro,cached
      - /etc/localtime:/etc/localtime:ro
      - ./missing/:/uploads
      - ./missing/../missing/small:/thumbnails:ro
  b: {image: app, volumes_from: ["a:ro"]}
volumes:
  data:
