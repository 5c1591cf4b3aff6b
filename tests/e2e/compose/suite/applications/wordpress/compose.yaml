# WordPress with PHP-FPM. nginx serves the static files and the uploads from the volume of WordPress.
services:
  db:
    image: ${REGISTRY}/mariadb
    restart: always
    command: mariadbd --transaction-isolation=READ-COMMITTED
    volumes:
      - db_data:/var/lib/mysql
    environment:
      - MARIADB_DATABASE=wordpress
      - MARIADB_USER=wordpress
      - MARIADB_PASSWORD=${DB_PASSWORD:?}
    expose:
      - 3306
    healthcheck:
      test: ["CMD", "mariadb-admin", "ping", "--host=127.0.0.1", "--silent"]
      interval: 5s
      timeout: 5s
      retries: 20

  wordpress:
    image: ${REGISTRY}/wordpress
    restart: always
    depends_on:
      db:
        condition: service_healthy
    volumes:
      - wordpress:/var/www/html
    environment:
      WORDPRESS_DB_HOST: db:3306
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD:?}
      WORDPRESS_CONFIG_EXTRA: |
        define('DISABLE_WP_CRON', true);
        define('WP_HTTP_BLOCK_EXTERNAL', true);

  web:
    image: ${REGISTRY}/nginx
    restart: always
    depends_on:
      - wordpress
    ports:
      - 8080:80
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
      - wordpress:/var/www/html:ro

volumes:
  db_data:
  wordpress:
