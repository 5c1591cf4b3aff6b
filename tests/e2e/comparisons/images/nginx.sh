# As in the official image, the workers drop root, the log files are links to the standard streams, and SIGQUIT stops
# the server gracefully.
unpack nginx nginx
add_user nginx 101 /var/lib/nginx
ln -s /dev/stdout var/log/nginx/access.log
ln -s /dev/stderr var/log/nginx/error.log
mkdir -p var/www/html
echo welcome >var/www/html/index.html
cat >etc/nginx/nginx.conf <<'END'
user nginx;
pid /tmp/nginx.pid;
error_log /var/log/nginx/error.log notice;
events {}
http {
    access_log /var/log/nginx/access.log;
    server {
        listen 80;
        root /var/www/html;
    }
}
END
entrypoint <<'END'
[ -z "$SERVER_PORT" ] || sed -i "s/listen 80/listen 127.0.0.1:$SERVER_PORT/" /etc/nginx/nginx.conf
exec "$@"
END
config+=(--config.cmd={nginx,-g,'daemon off;'} --config.stopsignal=SIGQUIT)
