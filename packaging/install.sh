#!/bin/sh
# Installs, upgrades or removes Mezzo from its unpacked archive. Paths and scripts are those of the Debian package.
set -eu
cd "$(dirname "$0")"

fail() {
    echo "error: $1" >&2
    exit 1
}

check_machine() {
    [ "$(id -u)" = 0 ] || fail "only root can install or remove Mezzo; repeat the command with sudo"
    if dpkg-query --search /usr/bin/mezzo >/dev/null 2>&1; then
        fail "/usr/bin/mezzo belongs to the Debian package; use apt, or run 'apt remove mezzo' first"
    fi
}

# Replaces a file by renaming, so that a daemon that starts meanwhile never finds half a program.
install_file() {
    mode=644
    [ ! -x "$1" ] || mode=755
    install -D -m "$mode" "$1" "/$1.new"
    sync "/$1.new"
    mv -f "/$1.new" "/$1"
}

install_all() {
    command -v systemd-sysusers >/dev/null ||
        fail "cannot find systemd-sysusers; see 'Other service managers' in usr/share/doc/mezzo/docs/operate/install.md"
    version=$(usr/bin/mezzo --version) ||
        fail "mezzo cannot run on this machine; see the error above, and the requirements in usr/share/doc/mezzo/docs/operate/install.md"
    command -v nft >/dev/null || echo "warning: cannot find nft; install nftables if this machine will run tasks" >&2

    # The manual of another release has other pages.
    rm -rf /usr/share/doc/mezzo
    find usr -type f | while read -r file; do
        install_file "$file"
    done
    for file in etc/default/*; do
        [ -e "/$file" ] || install_file "$file"
    done
    # Given any previous version, the script restarts the daemons that are running.
    scripts/postinst configure unknown
    echo "Installed $version."
}

remove_all() {
    [ -e /usr/bin/mezzo ] || fail "Mezzo is not installed"
    scripts/prerm remove
    find usr -type f | while read -r file; do
        rm -f "/$file"
    done
    rm -rf /usr/share/doc/mezzo
    scripts/postrm remove
    echo "Removed Mezzo. Its tasks, settings and data remain."
}

case "$*" in
    '') action=install_all ;;
    --remove) action=remove_all ;;
    *) fail "invalid arguments '$*'; usage: install.sh [--remove]" ;;
esac
check_machine
"$action"
