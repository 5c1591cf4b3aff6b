# Stands in for the images of examples/shop that run nginx and the database's clients.
unpack 'postgresql-client|nginx' postgresql-client nginx
ln --symbolic --relative --force usr/lib/postgresql/*/bin/psql usr/bin/
# `unpack` leaves Perl out. Every Debian has this part of it.
cp --archive --parents /usr/bin/perl /usr/lib/*/perl-base .
add_user shop 1000 /var/lib/nginx
config+=(--config.user=shop --config.cmd={nginx,-g,'daemon off;'} --config.stopsignal=SIGQUIT)
