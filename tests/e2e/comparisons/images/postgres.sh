# As in the official image, the entrypoint takes over the volume, drops root and creates the database. SIGINT
# disconnects the clients, whereas SIGTERM would wait for them. With POSTGRES_PASSWORD, other hosts may connect.
unpack postgresql postgresql
add_user postgres 999 /var/lib/postgresql
install --directory --owner=999 --group=999 var/lib/postgresql/data var/run/postgresql
mkdir -p usr/share/zoneinfo
ln --symbolic --relative --force usr/lib/postgresql/*/bin/* usr/bin/
entrypoint <<'END'
[ "$1" = postgres ] || exec "$@"
[ -z "$POSTGRES_PASSWORD_FILE" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
chown postgres "$PGDATA"
chmod 700 "$PGDATA"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    gosu postgres initdb --auth=trust --no-sync $POSTGRES_INITDB_ARGS
    if [ -n "$POSTGRES_PASSWORD" ]; then
        echo "alter user postgres password '$POSTGRES_PASSWORD'" | gosu postgres postgres --single
        echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    fi
fi
address=127.0.0.1
[ -z "$POSTGRES_PASSWORD" ] || address=0.0.0.0
exec gosu postgres "$@" -h "$address" -p "${SERVER_PORT:-5432}"
END
config+=(--config.cmd=postgres --config.stopsignal=SIGINT --config.{env=PGDATA,volume}=/var/lib/postgresql/data)
