//! User and group ids of containers with a user namespace.
//!
//! All containers have the same map, so that a volume keeps its owners from one task to the next. The range lies above
//! `/etc/subuid`'s usual ranges and above the range that systemd reserves for containers, and below 2^31.

/// Host id of root in a container. Id N in the container is the host's id `HOST_ID_OF_ROOT + N`.
pub const HOST_ID_OF_ROOT: u32 = 0x7000_0000;

/// Number of ids that a container can use.
pub const MAPPED_IDS: u32 = 0x0ff0_0000;

/// Number of host ids that are reserved as owners of user namespaces. They lie directly above the mapped ids.
const NAMESPACE_OWNERS: u32 = 0x000e_0000;

/// Returns the host id that owns the user namespace with this serial number. No process has such an id.
///
/// The kernel charges the inotify instances, queued signals and similar objects of a namespace to its owner. With separate
/// owners, a container cannot use up the limits of root or of other containers.
pub fn namespace_owner(serial: u32) -> u32 {
    HOST_ID_OF_ROOT + MAPPED_IDS + serial % NAMESPACE_OWNERS
}

/// Returns the host's id for an id in a container, or `None` if the id is too large.
pub fn host_id(id_in_container: u32) -> Option<u32> {
    (id_in_container < MAPPED_IDS).then(|| HOST_ID_OF_ROOT + id_in_container)
}

/// Returns the id that a container sees for an id of the host, or `None` if the id is not mapped.
pub fn id_in_container(host_id: u32) -> Option<u32> {
    host_id.checked_sub(HOST_ID_OF_ROOT).filter(|id| *id < MAPPED_IDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_ids_do_not_wrap_around_to_root() {
        assert_eq!(host_id(0_u32.wrapping_sub(HOST_ID_OF_ROOT)), None);
        assert_eq!(host_id(MAPPED_IDS - 1).and_then(id_in_container), Some(MAPPED_IDS - 1));
        assert_eq!((host_id(MAPPED_IDS), id_in_container(0)), (None, None));
    }
}
