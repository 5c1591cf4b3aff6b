# As in the official image with PHP-FPM, the entrypoint copies WordPress into the volume, where a web server finds the
# static files. The configuration comes from variables, and trusts a proxy that ends TLS.
unpack 'wordpress|php|tzdata|ca-cert' wordpress wordpress-theme-twentytwentythree php-fpm php-mysql
add_user www-data 33 /var/www/html
ln --symbolic --relative usr/sbin/php-fpm?* usr/sbin/php-fpm
mkdir -p usr/src/wordpress
mv usr/share/wordpress/* usr/src/wordpress/
rm -rf usr/src/wordpress/{wp-content,wp-config.php}
mv var/lib/wordpress/wp-content usr/src/wordpress/
cat >usr/src/wordpress/wp-config.php <<'END'
<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
    define($name, getenv("WORDPRESS_$name"));
}
$table_prefix = 'wp_';
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
    $_SERVER['HTTPS'] = 'on';
}
eval(getenv('WORDPRESS_CONFIG_EXTRA'));
require_once ABSPATH . 'wp-settings.php';
END
cat >etc/php-fpm.conf <<'END'
[global]
error_log = /proc/self/fd/2
daemonize = no
[www]
user = www-data
listen = 9000
clear_env = no
pm = static
pm.max_children = 2
END
printf '%s\n' extension={mysqlnd,mysqli,ctype} zend_extension=opcache >etc/php.ini
entrypoint <<'END'
if [ ! -e wp-config.php ]; then
    cp -a /usr/src/wordpress/. .
    chown -R www-data .
fi
exec "$@"
END
config+=(--config.cmd={php-fpm,-c,/etc/php.ini,-y,/etc/php-fpm.conf} --config.stopsignal=SIGQUIT)
config+=(--config.{workingdir,volume}=/var/www/html --config.exposedports=9000/tcp)
