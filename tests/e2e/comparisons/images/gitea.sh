# As in the official image, Gitea runs as the user git, and keeps its configuration and its repositories in /data.
# Variables such as GITEA__database__HOST set the keys of app.ini.
unpack git git
micromamba create --yes --quiet --override-channels --channel conda-forge --no-deps --prefix "$work/conda" gitea=1.25
cp "$work/conda/bin/gitea" usr/bin/
add_user git 1000 /data/git
entrypoint <<'END'
ini=$GITEA_CUSTOM/conf/app.ini
mkdir -p "${ini%/*}" /data/git
env | sed -nE 's/^GITEA__([a-z]+)__/[\1]\n/p' >"$ini"
chown -R git:git /data
exec gosu git "$@"
END
config+=(--config.cmd={gitea,web} --config.volume=/data --config.exposedports={22,3000}/tcp)
config+=(--config.env={GITEA_CUSTOM,GITEA_WORK_DIR}=/data/gitea --config.env=GITEA__repository__SCRIPT_TYPE=sh)
