#!/bin/bash
# Usage: step.sh STEP
# Runs one step of the suite `fresh`, as root in its root file system.
set -euo pipefail
umask 022
cd /home/user/mezzo

as_user() {
    chown -R user: . /opt/cargo /opt/rustup
    env HOME=/home/user PATH=/opt/cargo/bin:/usr/bin:/bin setpriv --reuid=user --regid=user --init-groups "$@"
}

# Runs a command as root, with only the capabilities that Docker grants by default.
in_container() {
    local kept=+audit_write,+chown,+dac_override,+fowner,+fsetid,+kill,+mknod,+net_bind_service,+net_raw
    setpriv --inh-caps=-all --bounding-set="-all,$kept,+setfcap,+setgid,+setpcap,+setuid,+sys_chroot" "$@"
}

# Usage: expect EXIT_CODE PATTERN COMMAND...
expect() {
    local code=0
    "${@:3}" 2>&1 | tee /run/output || code=$?
    if ((code != $1)) || ! grep -q "$2" /run/output; then
        echo "expected exit code $1 and the output '$2' from \`${*:3}\`; the exit code was $code" >&2
        exit 1
    fi
}

# Lists the services that are enabled, and those that a package has tried to start.
services() {
    find /etc -type l \( -path '/etc/systemd/*.wants/*' -o -path '/etc/rc?.d/S*' \) | sort
    cat /var/log/started-services
}

# Runs the README's examples with a web server, which need no more than the demo has installed.
examples() {
    PATH=$PWD/target/debug:$PATH
    busybox ip link set lo up
    coproc { exec mezzo dev --data-dir "$(mktemp -d)/data"; }
    cluster=$!
    trap 'kill -INT $cluster; wait $cluster' EXIT
    read -r -t 120 _ready <&"${COPROC[0]}"
    mezzo app create web --instances 3 --route web.localhost --wait -- sh -c 'exec python3 -m http.server $PORT0'
    mezzo app create port -p 80 --route port.localhost --wait -- busybox httpd -f -p 80 -h /etc
    curl --noproxy '*' --fail --head web.localhost:8088
    curl --noproxy '*' --fail port.localhost:8088/debian_version
}

[[ -e /var/log/initial-services ]] || services > /var/log/initial-services
chown -R root: . /opt/cargo /opt/rustup
case $1 in
    refusals)
        for command in demo test; do
            expect 1 'apt-get install .* protobuf-compiler' as_user cargo xtask $command
            expect 1 'nothing may be left out' as_user env CI=true cargo xtask $command
        done
        ;;
    demo | test)
        CI=true cargo xtask "$1"
        ;;
    examples)
        timeout 300 unshare --net bash -euc "$(declare -f examples); examples"
        ;;
    *-as-user)
        expect 0 'Left out, because .* not run as root' as_user cargo xtask "${1%%-*}"
        ;;
    *-in-container)
        expect 0 'Left out, because .* without privileges' in_container cargo xtask "${1%%-*}"
        ;;
    *)
        echo "unknown step '$1'" >&2
        exit 2
        ;;
esac
if ! services | diff /var/log/initial-services -; then
    echo "the step $1 has enabled or started the services above" >&2
    exit 1
fi
