#!/bin/sh
# Boots systemd as PID 1 of a container with its own namespaces and cgroups, on an overlay of the host's files.
# Changes in the container do not reach the host. A reboot keeps the files and the network, and changes the boot id.
# After a power-off, only the empty cgroups remain.
#
#   machine.sh GROUP DIRECTORY
#
# GROUP: name of the container's cgroups; DIRECTORY: an empty directory for its file systems.
set -eu
group=$1 directory=$2
root=$directory/root

# On the host: save the list of cgroup hierarchies and enter a cgroup in each.
if [ -z "${3-}" ]; then
    awk '$3 == "cgroup" || $3 == "cgroup2" { print $3, $2, $4 }' /proc/self/mounts |
        sort -u -k 2,2 >"$directory/hierarchies"
    while read -r _ mountpoint _; do
        mkdir -p "$mountpoint/$group"
        for file in cpuset.cpus cpuset.mems; do
            # cgroup v1 requires these values before a process can enter.
            if [ -e "$mountpoint/$group/$file" ] && [ -e "$mountpoint/cpuset.memory_migrate" ]; then
                cat "$mountpoint/$file" >"$mountpoint/$group/$file"
            fi
        done
        echo $$ >"$mountpoint/$group/cgroup.procs"
    done <"$directory/hierarchies"
    exec unshare --mount --pid --fork --kill-child --cgroup --net sh "$0" "$group" "$directory" inside
fi

# In the namespaces that outlast a reboot: prepare the root file system, and boot.
if [ "$3" = inside ]; then
    mount --make-rprivate /
    cp "$directory/hierarchies" /dev/shm/.hierarchies-"$group"
    mount -t tmpfs -o mode=755 tmpfs "$directory"
    mv /dev/shm/.hierarchies-"$group" "$directory/hierarchies"
    mkdir "$directory/upper" "$directory/work" "$directory/root"
    mount -t overlay -o "lowerdir=/,upperdir=$directory/upper,workdir=$directory/work" overlay "$root"
    ip link set lo up

    # Boot a minimal target without the host's services.
    rm -rf "$root/etc/systemd/system" "$root/etc/fstab"
    mkdir "$root/etc/systemd/system"
    printf '%s\n' '[Unit]' Requires=basic.target After=basic.target AllowIsolate=yes \
        >"$root/etc/systemd/system/bare.target"
    # Mask the units that a container does not need or may not run.
    for unit in dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
        systemd-journal-flush.service systemd-modules-load.service systemd-pstore.service \
        systemd-remount-fs.service systemd-sysctl.service systemd-timesyncd.service \
        systemd-udev-trigger.service systemd-udevd.service systemd-udevd-control.socket \
        systemd-udevd-kernel.socket; do
        ln -s /dev/null "$root/etc/systemd/system/$unit"
    done
    # Set a machine id. Otherwise systemd treats this as a first boot and enables its preset units.
    echo 6d657a7a6f2d7061636b6167652d7465 >"$root/etc/machine-id"

    while true; do
        status=0
        unshare --mount --pid --fork --ipc --uts sh "$0" "$group" "$directory" boot || status=$?
        # In a PID namespace, reboot(2) kills PID 1 with SIGHUP.
        [ $status = 129 ] || exit $status
        # Start the units that the test has enabled.
        (cd "$root/etc/systemd/system" && cp -aT multi-user.target.wants bare.target.wants)
        while read -r _ mountpoint _; do
            find "$mountpoint/$group" -mindepth 1 -type d -delete
        done <"$directory/hierarchies"
    done
fi

# In the namespaces of one boot: mount the other file systems.
mount -t proc proc "$root/proc"
cat /proc/sys/kernel/random/uuid >"$directory/boot_id"
mount --bind "$directory/boot_id" "$root/proc/sys/kernel/random/boot_id"
# The agent's unit must not change the host's value.
echo 65530 >"$directory/max_map_count"
mount --bind "$directory/max_map_count" "$root/proc/sys/vm/max_map_count"
mount -t sysfs -o ro sysfs "$root/sys"
while read -r type mountpoint options; do
    if [ "$mountpoint" != /sys/fs/cgroup ] && ! mountpoint -q "$root/sys/fs/cgroup"; then
        mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
    fi
    mkdir -p "$root$mountpoint"
    if [ "$type" = cgroup2 ]; then
        mount -t cgroup2 cgroup2 "$root$mountpoint"
    else
        # Only the controllers and the name select the hierarchy, so drop the other options.
        chosen=$(echo "$options" | tr , '\n' | grep -vxE 'rw|relatime|nosuid|nodev|noexec' | paste -sd,)
        mount -t cgroup -o "$chosen" cgroup "$root$mountpoint"
    fi
done <"$directory/hierarchies"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mount -t tmpfs -o mode=1777 tmpfs "$root/tmp"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null zero full random urandom tty; do
    : >"$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
mkdir "$root/dev/pts" "$root/dev/shm"
mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
mount -t tmpfs -o mode=1777 tmpfs "$root/dev/shm"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
for stream in 0:stdin 1:stdout 2:stderr; do
    ln -s "/proc/self/fd/${stream%%:*}" "$root/dev/${stream#*:}"
done

cd "$root"
mkdir -p mnt
pivot_root . mnt
umount -l /mnt
exec env -i container=mezzo-test PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --unit=bare.target --show-status=no
