# As in the official image, the entrypoint takes over the volume and drops root. SIGTERM makes the server save its data.
unpack redis redis-server
add_user redis 999 /data
entrypoint <<'END'
[ "$1" = redis-server ] || exec "$@"
chown redis .
exec gosu redis "$@" --bind 127.0.0.1 --port "$SERVER_PORT"
END
config+=(--config.cmd=redis-server --config.{workingdir,volume}=/data)
