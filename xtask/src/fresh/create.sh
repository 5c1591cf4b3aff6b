#!/bin/bash
# Usage: create.sh ROOT
# Creates a minimal Debian 12 with build-essential, rustup, and the host's settings for downloads.
set -euo pipefail
umask 022
mkdir -p "$1"
root=$(realpath "$1")
# The settings may contain passwords, and a user of the host may have the id of the new user.
chmod 700 "$root/.."

# Copies a file or directory of the host to the path $2, or to the same path, if it exists.
copy() {
    [[ -e $1 ]] || return 0
    mkdir -p "$(dirname "$root${2:-$1}")"
    cp --recursive --dereference --no-target-directory --remove-destination "$1" "$root${2:-$1}"
}

# Without a mirror of Debian 12 on the host, debootstrap uses its default. Installing rustup needs ca-certificates.
mapfile -t mirrors < <(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Codename: bookworm')
eval "$(apt-config shell apt_proxy Acquire::http::Proxy)"
http_proxy=${apt_proxy:-${http_proxy:-}} \
    debootstrap --variant=minbase --include=build-essential,ca-certificates bookworm "$root" "${mirrors[@]:0:1}"

apt-config dump | sed -nE '/^Acquire::(https?::|Check-|Retries)/Ip' > "$root/etc/apt/apt.conf.d/90host"
for path in /etc/hosts /etc/resolv.conf /etc/apt/auth.conf /etc/apt/auth.conf.d /usr/local/share/ca-certificates; do
    copy "$path"
done
chroot "$root" update-ca-certificates

# Root and the user share the toolchain and Cargo's directory, so that the user can reuse root's build.
sysroot=$(rustc --print sysroot)
read -r toolchain _ < <(rustup show active-toolchain)
for directory in bin lib libexec; do
    copy "$sysroot/$directory" "/opt/rustup/toolchains/$toolchain/$directory"
done
copy "$(command -v rustup)" /opt/cargo/bin/rustup
for proxy in cargo rustc rustdoc; do
    ln -s rustup "$root/opt/cargo/bin/$proxy"
done
for name in config config.toml; do
    copy "${CARGO_HOME:-$HOME/.cargo}/$name" "/opt/cargo/$name"
done
chroot "$root" useradd --create-home --key HOME_MODE=0700 user

# Packages ask this program before they start a service. `step.sh` expects that they never do.
cat > "$root/usr/sbin/policy-rc.d" <<'END'
#!/bin/sh
echo "$*" >> /var/log/started-services
exit 101
END
chmod +x "$root/usr/sbin/policy-rc.d"
touch "$root/var/log/started-services"
