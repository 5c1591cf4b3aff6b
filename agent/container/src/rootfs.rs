//! File systems of a container: the root that its image provides, and its volumes. Paths are bytes,
//! and need not be UTF-8.

/// Path of the sandbox in a container with an image, as in Mesos.
pub const SANDBOX_IN_IMAGE: &str = "/mnt/mesos/sandbox";

/// Subdirectory of [`Overlay::directory`] that receives all changes.
pub const OVERLAY_UPPER: &str = "upper";
/// Subdirectory of [`Overlay::directory`] that overlayfs needs for itself.
pub const OVERLAY_WORK: &str = "work";

/// A root file system that replaces the host's; part of a [`ProcessSpec`](crate::ProcessSpec).
///
/// The container sees only the overlay, `/proc`, `/sys`, `/dev`, its sandbox at
/// [`SANDBOX_IN_IMAGE`], and its [`Mount`]s.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Rootfs {
    /// The image. Its layers must contain the directories `/proc`, `/sys`, `/dev` and
    /// [`SANDBOX_IN_IMAGE`].
    #[prost(message, required, tag = "1")]
    pub overlay: Overlay,
    #[prost(bool, tag = "2")]
    pub read_only: bool,
    /// Absolute path in the container; created if it is missing.
    #[prost(bytes = "vec", tag = "3")]
    pub working_directory: Vec<u8>,
    /// Gives the container all devices of the host and a writable `/sys`.
    #[prost(bool, tag = "4")]
    pub privileged: bool,
    /// Links to create before the volumes are mounted.
    #[prost(message, repeated, tag = "5")]
    pub links: Vec<Link>,
    /// Shows the host's `/sys/fs/cgroup`. Otherwise the container has a cgroup namespace, and sees
    /// its own cgroups there.
    #[prost(bool, tag = "6")]
    pub host_cgroups: bool,
}

/// A symbolic link in a container. It replaces a file of the image.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Link {
    /// Absolute path of the link. Missing parents are created.
    #[prost(bytes = "vec", tag = "1")]
    pub path: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub target: Vec<u8>,
}

/// Read-only layers below a writable layer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Overlay {
    /// Absolute path of the directory in which layer N is the subdirectory `N`.
    #[prost(bytes = "vec", tag = "1")]
    pub store: Vec<u8>,
    /// Names of the layers' subdirectories in `store`, from the bottom layer to the top layer.
    #[prost(uint64, repeated, tag = "2")]
    pub layers: Vec<u64>,
    /// Absolute path of a directory with the empty subdirectories [`OVERLAY_UPPER`] and
    /// [`OVERLAY_WORK`].
    #[prost(bytes = "vec", tag = "3")]
    pub directory: Vec<u8>,
}

/// A file or directory to mount in a container. Setuid programs on it gain no privileges.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Mount {
    /// Mount point; created if it is missing. A relative path is in the sandbox, and must not
    /// contain symbolic links. An absolute path needs a [`Rootfs`].
    #[prost(bytes = "vec", tag = "1")]
    pub target: Vec<u8>,
    #[prost(bool, tag = "2")]
    pub read_only: bool,
    #[prost(oneof = "MountSource", tags = "3, 4, 5, 6, 7, 9")]
    pub source: Option<MountSource>,
    /// Inode number that the source path must have, or 0 for any. A mismatch shows that a task
    /// replaced the source directory after the agent checked the path.
    #[prost(uint64, tag = "8")]
    pub source_inode: u64,
    /// Options of tmpfs(5) that override the defaults of a [`MountSource::Tmpfs`]. Ids are those of
    /// the host.
    #[prost(string, repeated, tag = "10")]
    pub tmpfs_options: Vec<String>,
    /// Forbids executing the files of a [`MountSource::Tmpfs`].
    #[prost(bool, tag = "11")]
    pub tmpfs_no_exec: bool,
    /// Covers a symbolic link at `target` instead of the link's destination. An older launcher
    /// follows the link, as Docker does.
    #[prost(bool, tag = "12")]
    pub covers_link: bool,
}

impl Mount {
    /// Returns a mount without further options.
    pub fn new(target: impl Into<Vec<u8>>, source: MountSource, read_only: bool) -> Mount {
        Mount { target: target.into(), source: Some(source), read_only, ..Mount::default() }
    }
}

/// The content of a [`Mount`].
///
/// Paths must not contain symbolic links, so that a task cannot redirect a path after the agent has
/// checked it. A relative path is in the sandbox.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum MountSource {
    /// A bind mount without id mapping. A missing source directory in the sandbox is created.
    #[prost(bytes, tag = "3")]
    Path(Vec<u8>),
    /// An id-mapped bind mount: files have the same owner ids in the container as on the host. So
    /// root in the container can use files that the host's root owns. The ids are mapped only if
    /// the file system supports that.
    #[prost(bytes, tag = "4")]
    IdMappedPath(Vec<u8>),
    /// A bind mount of the device node at this path. Device nodes on the other kinds of mounts
    /// cannot be opened.
    #[prost(bytes, tag = "5")]
    Device(Vec<u8>),
    /// A tmpfs of this many bytes; 0 for the kernel's default size.
    #[prost(uint64, tag = "6")]
    Tmpfs(u64),
    #[prost(message, tag = "7")]
    Overlay(Overlay),
    /// A bind mount of an absolute path of the [`Rootfs`], as it is before any volume is mounted.
    /// The mount stays writable if the root is read-only. The path may contain symbolic links, and
    /// a missing directory is created.
    #[prost(bytes, tag = "9")]
    RootfsPath(Vec<u8>),
}
