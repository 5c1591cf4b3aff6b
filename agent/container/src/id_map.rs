//! Maps the user and group ids in a container's user namespace to ids on the host.
//!
//! All containers use the same mapping, so that the files in a volume keep their owners from one
//! task to the next. To avoid collisions, the host ids lie above the usual ranges of `/etc/subuid`
//! and above the range that systemd reserves for containers. They stay below 2^31.

/// Host id of root in a container. Id N in the container is the host's id `HOST_ID_OF_ROOT + N`.
pub const HOST_ID_OF_ROOT: u32 = 0x7000_0000;

/// Number of user ids, and of group ids, that are mapped into a container's user namespace.
pub const MAPPED_IDS: u32 = 0x0ff0_0000;

/// A host id that belongs to no user and that no container can use, so it owns no files.
pub const UNMAPPED_ID: u32 = HOST_ID_OF_ROOT + MAPPED_IDS;

/// Number of host ids that are reserved as owners of user namespaces. They lie directly above the
/// mapped ids.
const NAMESPACE_OWNERS: u32 = 0x000e_0000;

/// Returns the host user id to use as the owner of the user namespace with the serial number
/// `serial`. This id lies outside the range that containers use.
///
/// The kernel counts a namespace's inotify instances, queued signals and similar objects against
/// the per-user limits of its owner. Each namespace gets a separate owner, so that a container
/// cannot use up the limits of root or of other containers.
pub fn namespace_owner(serial: u32) -> u32 {
    HOST_ID_OF_ROOT + MAPPED_IDS + serial % NAMESPACE_OWNERS
}

/// Converts a user or group id in a container to the id on the host. Returns `None` if the id is
/// too large to be mapped.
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
