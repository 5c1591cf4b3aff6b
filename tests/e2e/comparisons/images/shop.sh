# Stands in for the image of examples/shop that runs nginx. The tests of names also use its Perl.
unpack nginx nginx
# `unpack` leaves Perl out. Every Debian has this part of it.
cp --archive --parents /usr/bin/perl /usr/lib/*/perl-base .
add_user shop 1000 /var/lib/nginx
config+=(--config.user=shop --config.cmd={nginx,-g,'daemon off;'} --config.stopsignal=SIGQUIT)
