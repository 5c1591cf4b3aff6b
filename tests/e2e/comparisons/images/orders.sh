# Stands in for the base image of examples/shop/orders. Builds have no internet in the tests, so pip finds the packages
# of that app's requirements.txt in the image.
unpack 'python3|media-types' python3
ln --symbolic python3 usr/bin/python
rm usr/lib/python3*/EXTERNALLY-MANAGED
/usr/bin/python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --target usr/lib/python3/dist-packages pip==25.2
"$work/venv/bin/pip" download --quiet --dest wheels pg8000==1.31.5
sed "1s,.*,#!/usr/bin/python3," usr/lib/python3/dist-packages/bin/pip >usr/bin/pip
chmod +x usr/bin/pip
# Otherwise each container and each health check compiles the modules that it imports.
chroot . python -m compileall -q -x '/tests?/' /usr/lib/python3.11
add_user nobody 65534 /nonexistent
config+=(--config.env={PIP_NO_INDEX=1,PIP_FIND_LINKS=/wheels,PIP_DISABLE_PIP_VERSION_CHECK=1})
