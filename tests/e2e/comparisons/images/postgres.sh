# As in the official image, the entrypoint takes over the volume, drops root and creates the database. SIGINT
# disconnects the clients, whereas SIGTERM would wait for them.
unpack postgresql postgresql
add_user postgres 999 /var/lib/postgresql
install --directory --owner=999 --group=999 var/lib/postgresql/data var/run/postgresql
mkdir -p usr/share/zoneinfo
ln --symbolic --relative --force usr/lib/postgresql/*/bin/* usr/bin/
entrypoint <<'END'
[ "$1" = postgres ] || exec "$@"
chown postgres "$PGDATA"
chmod 700 "$PGDATA"
[ -e "$PGDATA/PG_VERSION" ] || gosu postgres initdb --auth=trust --no-sync
exec gosu postgres "$@" -h 127.0.0.1 -p "$SERVER_PORT"
END
config+=(--config.cmd=postgres --config.stopsignal=SIGINT --config.{env=PGDATA,volume}=/var/lib/postgresql/data)
