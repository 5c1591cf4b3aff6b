//! Creates the user namespaces of containers with an image.
//!
//! Containers do not share a user namespace, so that the capabilities of one container give it no
//! power over another.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::OwnedFd;

use mezzo_agent_container::{HOST_ID_OF_ROOT, MAPPED_IDS, namespace_owner};
use mezzo_agent_sys::create_user_namespace;
use parking_lot::Mutex;

/// Holds a user namespace that was created in advance for the next container.
#[derive(Debug, Default)]
pub(crate) struct UserNamespaces {
    spare: Mutex<Option<OwnedFd>>,
}

impl UserNamespaces {
    /// Returns a user namespace that no container has used.
    pub(crate) fn take(&self) -> io::Result<OwnedFd> {
        // Do not wait for a refill in progress, so that concurrent launches create their namespaces
        // in parallel.
        let spare = self.spare.try_lock().and_then(|mut spare| spare.take());
        spare.map_or_else(create, Ok)
    }

    /// Creates the user namespace for the next container, unless it exists or another thread is
    /// creating it. Ignores a failure, because [`take`](Self::take) then tries again and reports
    /// the error.
    pub(crate) fn refill(&self) {
        if let Some(mut spare) = self.spare.try_lock()
            && spare.is_none()
        {
            *spare = create().ok();
        }
    }
}

fn create() -> io::Result<OwnedFd> {
    // Choose the user id that owns the namespace at random, so that the agent need not remember
    // which ids are in use. If two containers get the same owner, they merely share the kernel's
    // per-user limits, such as the number of inotify instances.
    let owner = namespace_owner(RandomState::new().hash_one(()) as u32);
    create_user_namespace(owner, HOST_ID_OF_ROOT, MAPPED_IDS)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    fn inode(namespace: impl AsFd) -> u64 {
        nix::sys::stat::fstat(namespace).unwrap().st_ino
    }

    #[test]
    fn hands_out_the_spare_namespace_only_once() {
        let namespaces = UserNamespaces::default();
        namespaces.refill();
        let spare = namespaces.spare.lock().as_ref().map(inode);
        let first = namespaces.take().unwrap();
        let second = namespaces.take().unwrap();
        assert_eq!(Some(inode(&first)), spare);
        assert_ne!(inode(&first), inode(&second));
    }
}
