services:
  a:
    image: app
    volumes:
      - data:/data/
      - data:/view:ro,nocopy
      - /cache
      - ./local/conf/:/conf:z
      - ./local/conf/app.conf:/etc/app.conf:ro,cached
      - /etc/localtime:/etc/localtime:ro
volumes:
  data:
