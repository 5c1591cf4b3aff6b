//! Low-level specification of a container's first process.

use std::collections::BTreeMap;

use crate::{Confinement, Mount, Rootfs};

/// Specification of a container's first process. The containerizer and its isolators fill it in;
/// the launcher carries it out.
///
/// This type is also the launcher's request on the wire. At every upgrade a new agent talks to an
/// old launcher, so protobuf tags are never changed or reused. A field that an old launcher must
/// not ignore needs a bit in [`features`](Self::features).
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProcessSpec {
    /// Id of the new container, which must not be in use: 1 to 255 bytes without control
    /// characters.
    #[prost(string, tag = "1")]
    pub container: String,
    /// Program to execute. A name without a slash is looked up in the container's `PATH`, as the
    /// container's user.
    #[prost(bytes = "vec", tag = "2")]
    pub program: Vec<u8>,
    /// Argument vector, including `argv[0]`.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub arguments: Vec<Vec<u8>>,
    /// The whole environment as `NAME=value`; nothing is inherited.
    #[prost(bytes = "vec", repeated, tag = "4")]
    pub environment: Vec<Vec<u8>>,
    /// User id as the host sees it, even if the container has a user namespace. `gid` and `groups`
    /// are host ids too.
    #[prost(uint32, tag = "5")]
    pub uid: u32,
    #[prost(uint32, tag = "6")]
    pub gid: u32,
    /// All supplementary groups.
    #[prost(uint32, repeated, tag = "7")]
    pub groups: Vec<u32>,
    /// Creates a pid namespace. Requires a mount namespace, in which to mount the container's
    /// `/proc`.
    #[prost(bool, tag = "8")]
    pub pid_namespace: bool,
    #[prost(bool, tag = "9")]
    pub mount_namespace: bool,
    /// Together with a mount namespace, gives the container a private `/dev/shm` that counts
    /// towards its memory.
    #[prost(bool, tag = "10")]
    pub ipc_namespace: bool,
    #[prost(bool, tag = "11")]
    pub uts_namespace: bool,
    /// Host name of the container. Requires a UTS namespace.
    #[prost(string, optional, tag = "12")]
    pub hostname: Option<String>,
    /// Restrictions on capabilities and files. Requires a mount namespace.
    #[prost(message, optional, tag = "13")]
    pub confinement: Option<Confinement>,
    /// Contents of the files `.secrets/0`, `.secrets/1` … in the sandbox, which exist in memory
    /// only. Needs a mount namespace.
    #[prost(bytes = "vec", repeated, tag = "14")]
    pub secrets: Vec<Vec<u8>>,
    /// Seccomp filter as classic BPF instructions in native byte order; empty for no filter.
    #[prost(bytes = "vec", tag = "15")]
    pub system_calls: Vec<u8>,
    /// Lets the launcher fork the container from a zygote: a template process in which the
    /// capabilities and the seccomp filter are already installed. The filter must allow every
    /// system call that the launcher needs to set up a container.
    #[prost(bool, tag = "16")]
    pub use_zygote: bool,
    /// Bit set of the features that the launcher must support to run this container. The agent's
    /// `LauncherClient` computes it from the other fields.
    #[prost(uint64, tag = "17")]
    pub features: u64,
    /// Value for `/proc/PID/oom_score_adj`, 0 to 1000.
    #[prost(uint32, tag = "18")]
    pub oom_score_adj: u32,
    /// The CPU quota, as text for the cgroup file. The launcher writes it just before the command
    /// starts, so that the quota does not slow down the container's setup. If the value is not
    /// empty, the descriptor of the cgroup file is passed with the request.
    #[prost(bytes = "vec", tag = "19")]
    pub late_limit: Vec<u8>,
    /// Pauses the container's first process once its namespaces and mounts are set up, until the
    /// agent tells it to continue. The agent passes the socket for this handshake to the launcher
    /// with the launch request.
    #[prost(bool, tag = "20")]
    pub pause: bool,
    /// The container's own root file system. If set, the container does not see the host's file
    /// system, and the host paths in `confinement` do not apply. Needs a mount namespace.
    #[prost(message, optional, tag = "21")]
    pub rootfs: Option<Rootfs>,
    /// Volumes to mount, in this order. Needs a mount namespace.
    #[prost(message, repeated, tag = "22")]
    pub mounts: Vec<Mount>,
    /// Runs the command in a user namespace with the id mapping of [`host_id`](crate::host_id). The
    /// namespace's descriptor is passed with the request. The container's other namespaces are
    /// owned by the host's user namespace, so capabilities in the container give no control over
    /// them.
    #[prost(bool, tag = "23")]
    pub user_namespace: bool,
    // Tag 24 is retired.
    /// Size of the private `/dev/shm`; 0 for the kernel's default.
    #[prost(uint64, tag = "25")]
    pub shm_bytes: u64,
    #[prost(message, repeated, tag = "26")]
    pub rlimits: Vec<ResourceLimit>,
    /// Capabilities that the command has even if it does not run as root: bit N for capability N.
    #[prost(uint64, tag = "27")]
    pub ambient_capabilities: u64,
    /// Runs the command with a pseudo-terminal. Both stdout and stderr of the command then go to
    /// the container's stdout file.
    #[prost(bool, tag = "28")]
    pub terminal: bool,
    /// Number of the signal that the command gets when `mezzo-init` receives SIGTERM. `None` means
    /// SIGTERM.
    #[prost(uint32, optional, tag = "29")]
    pub stop_signal: Option<u32>,
    /// Makes the command process 1 of a second pid namespace, inside the namespace of `mezzo-init`.
    /// Needs `rootfs` and `pid_namespace`.
    #[prost(bool, tag = "30")]
    pub nested_pid_namespace: bool,
    /// Joins an existing network namespace, whose descriptor is passed with the request.
    #[prost(bool, tag = "31")]
    pub join_network: bool,
    /// Files that cover files of the host, such as `/etc/resolv.conf`, in a container without
    /// `rootfs`. A target that does not exist is skipped. Needs a mount namespace.
    #[prost(message, repeated, tag = "32")]
    pub replaced_files: Vec<Mount>,
    /// The standard input of the request is a pipe of input packets, which `mezzo-init` keeps open
    /// and passes on to the command.
    #[prost(bool, tag = "33")]
    pub input: bool,
    /// Starts the command, but not `mezzo-init`, in an existing pid namespace, whose descriptor is
    /// passed with the request. Needs `rootfs`, and excludes `pid_namespace`.
    #[prost(bool, tag = "34")]
    pub join_pid_namespace: bool,
    /// The standard output and error of the request are one socket, to which `mezzo-init` sends
    /// output packets.
    #[prost(bool, tag = "35")]
    pub output_packets: bool,
    /// Permission bits of each entry of `secrets`. A file without an entry is readable only by its
    /// owner.
    #[prost(uint32, repeated, tag = "36")]
    pub secret_modes: Vec<u32>,
    /// Owners by the indexes of `secrets`. The other files belong to `uid` and `gid`.
    #[prost(btree_map = "uint32, message", tag = "37")]
    pub secret_owners: BTreeMap<u32, SecretOwner>,
    /// Values of kernel parameters, by their names. Those that begin with `net.` need
    /// `join_network`, and the others `ipc_namespace`.
    #[prost(btree_map = "string, string", tag = "38")]
    pub sysctls: BTreeMap<String, String>,
}

/// The owner of a secret file, in the host's ids.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SecretOwner {
    #[prost(uint32, tag = "1")]
    pub uid: u32,
    #[prost(uint32, tag = "2")]
    pub gid: u32,
}

/// Arguments of setrlimit(2).
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ResourceLimit {
    /// The resource to limit, as an `RLIMIT_*` constant such as `RLIMIT_NOFILE`.
    #[prost(uint32, tag = "1")]
    pub resource: u32,
    #[prost(uint64, tag = "2")]
    pub soft: u64,
    #[prost(uint64, tag = "3")]
    pub hard: u64,
}

/// Namespaces that a container has for itself. It shares the remaining namespaces with the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    pub pid: bool,
    pub mount: bool,
    pub ipc: bool,
    pub uts: bool,
}

impl Namespaces {
    pub const ALL: Namespaces = Namespaces { pid: true, mount: true, ipc: true, uts: true };
}

impl ProcessSpec {
    pub fn namespaces(&self) -> Namespaces {
        Namespaces {
            pid: self.pid_namespace,
            mount: self.mount_namespace,
            ipc: self.ipc_namespace,
            uts: self.uts_namespace,
        }
    }

    pub fn set_namespaces(&mut self, Namespaces { pid, mount, ipc, uts }: Namespaces) {
        self.pid_namespace = pid;
        self.mount_namespace = mount;
        self.ipc_namespace = ipc;
        self.uts_namespace = uts;
    }

    /// Returns whether the command runs in another pid namespace than `mezzo-init`.
    pub fn has_separate_init(&self) -> bool {
        self.nested_pid_namespace || self.join_pid_namespace
    }

    /// Returns the capability bounding set: bit N for capability N. An unconfined container has all
    /// bits.
    pub fn capabilities(&self) -> u64 {
        self.confinement.as_ref().map_or(u64::MAX, |confinement| confinement.capabilities)
    }

    pub fn no_new_privileges(&self) -> bool {
        self.confinement.as_ref().is_some_and(|confinement| confinement.no_new_privileges)
    }
}
