//! Mounts the layers of an image as an overlay, in the mount namespace of a container.
//!
//! The overlay is never unmounted explicitly: it ends with the namespace.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use mezzo_agent_container::{OVERLAY_UPPER, OVERLAY_WORK, Overlay};
use mezzo_agent_sys::{attach_mount_at, copy_mount, map_ids};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use nix::unistd::fchdir;

use crate::mounts::{descriptor_path, path};

/// Maximum length of the options of mount(2). The kernel silently cuts longer options to one page.
const OPTIONS_BYTES_MAX: usize = 4095;

/// Mounts the overlay file systems of one container. Their layers must all be in the same directory
/// ([`Overlay::store`]).
pub(crate) struct Overlays<'a> {
    user_namespace: Option<BorrowedFd<'a>>,
    /// The directory of the image store, once it has been opened.
    store: Option<OwnedFd>,
}

impl<'a> Overlays<'a> {
    /// Prepares to mount a container's overlays. With a `user_namespace` the layers are id-mapped,
    /// so that files have the same owners in the container as in the image.
    pub fn new(user_namespace: Option<BorrowedFd<'a>>) -> Self {
        Overlays { user_namespace, store: None }
    }

    /// Mounts `overlay` and returns its root directory. The overlay's own `work` directory serves
    /// as the mount point. The host's `/proc` must be visible, because the mount options use a path
    /// in `/proc/self/fd`.
    pub fn mount(&mut self, overlay: &Overlay) -> io::Result<OwnedFd> {
        let directory = open_directory(path(&overlay.directory))?;
        let options = options(&overlay.layers, &descriptor_path(&directory))?;
        let target = path(&overlay.directory).join(OVERLAY_WORK);

        let previous = open_directory(Path::new("."))?;
        // Change to the image store, so that the mount options can name the layers by relative
        // paths. That keeps the options within the kernel's size limit, even for hundreds of
        // layers.
        fchdir(self.store(overlay)?)?;
        mount(
            Some("overlay"),
            &target,
            Some("overlay"),
            MsFlags::MS_NODEV,
            Some(options.as_str()),
        )?;
        fchdir(previous)?;

        Ok(open_directory(&target)?)
    }

    fn store(&mut self, overlay: &Overlay) -> io::Result<&OwnedFd> {
        let store = match (self.store.take(), self.user_namespace) {
            (Some(store), _) => store,
            (None, None) => open_directory(path(&overlay.store))?,
            (None, Some(namespace)) => {
                let store = open_directory(path(&overlay.store))?;
                let mapped = copy_mount(store.as_fd())?;
                map_ids(mapped.as_fd(), namespace)?;
                // Attach the id-mapped mount over the image store. Before Linux 6.15, overlayfs
                // rejects layers on a detached mount.
                attach_mount_at(mapped.as_fd(), store.as_fd())?;
                mapped
            }
        };
        Ok(self.store.insert(store))
    }
}

/// Builds the overlay's mount options. The `volatile` option stops the kernel from syncing the
/// host's disk on unmount. Unsynced data does no harm, because the writable layer is never mounted
/// again.
fn options(layers: &[u64], directory: &str) -> Result<String, Errno> {
    let lower = Vec::from_iter(layers.iter().rev().map(u64::to_string)).join(":");
    let options = format!(
        "lowerdir={lower},upperdir={directory}/{OVERLAY_UPPER},workdir={directory}/{OVERLAY_WORK},volatile,index=off"
    );
    if options.len() > OPTIONS_BYTES_MAX { Err(Errno::E2BIG) } else { Ok(options) }
}

fn open_directory(path: &Path) -> Result<OwnedFd, Errno> {
    open(path, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_top_layer_first_and_never_truncates() {
        let short = options(&[7, 8, 0], "/d").expect("fits");
        assert!(short.starts_with("lowerdir=0:8:7,upperdir=/d/upper,"), "{short}");
        options(&[999_999; 500], "/proc/self/fd/100").expect("the kernel's limit of layers fits");
        assert_eq!(options(&[u64::MAX; 500], "/d"), Err(Errno::E2BIG));
    }
}
