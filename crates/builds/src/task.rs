//! The task that builds an image.

use std::time::Duration;

/// The settings that a client must give the task of a build.
///
/// The task runs [`PROGRAM`](Self::PROGRAM) as root in [`IMAGE`](Self::IMAGE), with an open
/// standard input and a termination message. It must pull the image anew, because the image
/// contains the agent's current settings for registries.
///
/// # Input
/// Standard input carries one line with a [`BuildRequest`](crate::BuildRequest), and then one tar
/// archive. The task reads neither beyond the last entry nor to the end of the input.
///
/// | Entry | Content |
/// |---|---|
/// | [`CONTEXT_DIR`](Self::CONTEXT_DIR) | The build context, without the files that are ignored |
/// | [`named_context_dir`](Self::named_context_dir) | The files of each named context |
/// | [`END_ENTRY`](Self::END_ENTRY) | An empty file, without which nothing is built |
///
/// The entries are directories, regular files and symbolic links, each after its directory. They
/// need their real modification times, by which compilers judge the files in a cache mount.
///
/// # Output
/// The progress goes to standard output and standard error, and the termination message is an
/// [`Outcome`](crate::Outcome). A task that exits with 0 has left an OCI layout with one image in
/// [`LAYOUT_DIR`](Self::LAYOUT_DIR). The layers are not copied there: they stay in
/// [`LAYERS_DIR`](Self::LAYERS_DIR).
#[derive(Debug)]
pub struct BuildTask;

impl BuildTask {
    /// The image that each agent assembles from Buildah and `mezzo-build`.
    pub const IMAGE: &str = "builtin://build";
    /// The command of the task. It takes no arguments.
    pub const PROGRAM: &str = "/bin/mezzo-build";
    /// The capabilities in the task's user namespace: for mounts, and for the loopback interface of
    /// a `RUN` without a network.
    pub const CAPABILITIES: [&str; 2] = ["SYS_ADMIN", "NET_ADMIN"];
    /// The network of the task. On the host's network, a Dockerfile could reach the servers that
    /// trust loopback, such as the master of `mezzo dev`.
    pub const NETWORK: &str = "bridge";

    /// The named volume with the cache, which the builds of a role share on an agent.
    pub const CACHE_VOLUME: &str = "mezzo-build-cache";
    /// The path at which the task mounts that volume.
    pub const CACHE_PATH: &str = "/cache";
    /// The directory in which the task mounts the role's secrets `registries/HOST`, as files with
    /// any names.
    pub const LOGINS_PATH: &str = "/logins";

    /// The directory of the archive with the build context.
    pub const CONTEXT_DIR: &str = "context";
    /// The last entry of the archive.
    pub const END_ENTRY: &str = "end";

    /// The directory of the sandbox with the OCI layout.
    pub const LAYOUT_DIR: &str = "image";
    /// The directory of the cache volume with the layout's layers, each named by the hexadecimal
    /// digits of its SHA-256 hash.
    pub const LAYERS_DIR: &str = "layers";
    /// Time after a build in which its layers should stay, because the agent may need them. The
    /// agent ends this time for each layer that it opens, by giving the file an old date.
    pub const HANDOVER_TIME: Duration = Duration::from_secs(600);

    /// Returns the directory of the archive for an index of
    /// [`BuildRequest::named_contexts`](crate::BuildRequest::named_contexts).
    pub fn named_context_dir(index: usize) -> String {
        format!("context-{index}")
    }
}
