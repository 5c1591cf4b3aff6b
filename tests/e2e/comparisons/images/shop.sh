# The web app of the suite `shop`. `POST /cgi-bin/order?NUMBER` stores an order, and confirms it after the commit. The
# variable DB is the database's `host:port`, and PGPASSWORD its password. Like many apps, it exits if it cannot log in.
# The app listens on 127.0.0.1:8000 behind nginx, whose configuration the user must supply.
unpack 'postgresql-client|nginx' postgresql-client nginx
ln --symbolic --relative --force usr/lib/postgresql/*/bin/psql usr/bin/
add_user shop 1000 /var/lib/nginx
mkdir -p srv/cgi-bin
echo ok >srv/health
cat >srv/cgi-bin/order <<'END'
#!/bin/sh
if error=$(psql "postgres://postgres@$DB" --quiet --command "insert into orders values ($QUERY_STRING)" 2>&1); then
    printf 'Content-Type: text/plain\r\n\r\nconfirmed %s' "$QUERY_STRING"
else
    printf 'Status: 503 Service Unavailable\r\nContent-Type: text/plain\r\n\r\n%s' "$error"
fi
END
chmod +x srv/cgi-bin/order
entrypoint <<'END'
psql "postgres://postgres@$DB" --command 'select from orders limit 0'
httpd -p 127.0.0.1:8000 -h /srv
exec nginx -g 'daemon off;'
END
config+=(--config.user=shop --config.env=PGCONNECT_TIMEOUT=10 --config.stopsignal=SIGQUIT)
