# As in the official image, Kinto runs without root, and variables such as KINTO_STORAGE_URL override its configuration.
unpack 'python3|media-types' python3 python3-psycopg2 libstdc++6
/usr/bin/python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --target opt/kinto kinto==26.5.0 sqlalchemy zope.sqlalchemy
sed "1s,.*,#!/usr/bin/python3," opt/kinto/bin/kinto >usr/bin/kinto
chmod +x usr/bin/kinto
add_user app 10001 /app
config+=(--config.cmd={kinto,start} --config.env={PYTHONPATH=/opt/kinto,KINTO_INI=/etc/kinto/kinto.ini})
config+=(--config.user=app --config.exposedports=8888/tcp)
