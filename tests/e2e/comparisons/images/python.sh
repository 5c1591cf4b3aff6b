# Stands in for the official image `python`, without pip.
unpack 'python3|media-types' python3
ln --symbolic python3 usr/bin/python
# Otherwise each start of a container compiles the modules of its server again.
chroot . python -c 'import http.server, signal'
config+=(--config.cmd=python)
