# The web app of the suite `shop`. `POST /cgi-bin/order?NUMBER` stores an order, and confirms it after the commit. The
# variables PGHOST, PGPORT, PGUSER and PGPASSWORD name the database. Like many apps, it exits if it cannot log in.
unpack postgresql-client postgresql-client
ln --symbolic --relative --force usr/lib/postgresql/*/bin/psql usr/bin/
add_user shop 1000 /home/shop
mkdir -p srv/cgi-bin
echo ok >srv/health
cat >srv/cgi-bin/order <<'END'
#!/bin/sh
if error=$(psql --quiet --command "insert into orders values ($QUERY_STRING)" 2>&1); then
    printf 'Content-Type: text/plain\r\n\r\nconfirmed %s' "$QUERY_STRING"
else
    printf 'Status: 503 Service Unavailable\r\nContent-Type: text/plain\r\n\r\n%s' "$error"
fi
END
chmod +x srv/cgi-bin/order
entrypoint <<'END'
psql --command 'select from orders limit 0'
exec httpd -f -p 8000 -h /srv
END
config+=(--config.user=shop --config.env=PGCONNECT_TIMEOUT=10)
