//! The protobuf messages between agent and launcher. During an upgrade a new agent talks to an old
//! launcher, so fields may be added but never changed or removed.
//!
//! Only [`LauncherClient`](crate::LauncherClient) speaks this protocol, so it is not part of
//! `proto/`. File descriptors are sent with a request as ancillary data.
//! [`LaunchFiles`](crate::LaunchFiles) defines their order for a launch.

use mezzo_agent_container::{ProcessSpec, ResourceLimit};

use crate::features::Features;

/// Number of descriptors that precede the `cgroup.procs` descriptors in an `EnterSpec` request: the
/// pidfd of the process to join, stdin and the report socket.
pub const ENTER_DESCRIPTORS: usize = 3;

/// Maximum number of cgroups that a container joins. With cgroup v1 it joins one for each
/// controller, and there are about a dozen controllers.
pub const MAX_CGROUPS: usize = 16;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// Request number that the client chooses; the reply repeats it.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// Tags 2 and 10 to 13 are retired, and must not be reused.
    #[prost(oneof = "Call", tags = "3, 4, 5, 6, 7, 8, 9, 14, 15, 16, 17, 18")]
    pub call: Option<Call>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Call {
    #[prost(message, tag = "3")]
    List(Empty),
    #[prost(message, tag = "4")]
    Forget(ContainerCall),
    #[prost(message, tag = "5")]
    Signal(ContainerCall),
    #[prost(message, tag = "6")]
    Kill(ContainerCall),
    #[prost(message, tag = "7")]
    Shutdown(Empty),
    #[prost(message, tag = "8")]
    Hello(Empty),
    /// Upgrades the launcher in place. The request carries one descriptor, the new launcher binary.
    /// The launcher executes that binary, which then sends the reply.
    #[prost(message, tag = "9")]
    Upgrade(Empty),
    /// Starts a container. To support a new kind of container, add a flag to [`Features`] instead
    /// of a new request type.
    #[prost(message, tag = "14")]
    Launch(ProcessSpec),
    /// Runs a command in a container that exists.
    #[prost(message, tag = "15")]
    Enter(EnterCall),
    /// Asks the launcher to keep the socket sent with this request open, so that the agent's API
    /// port stays reserved while the agent is down. Replaces the socket of an earlier `HoldPort`.
    #[prost(message, tag = "16")]
    HoldPort(Empty),
    /// Asks the launcher to hold the sockets sent with this request under a name. Without sockets,
    /// closes the sockets of that name. The first such request of a connection closes the sockets
    /// of earlier connections.
    #[prost(message, tag = "17")]
    HoldSockets(SocketName),
    /// Asks for the held sockets whose name follows the given name. The request carries a packet
    /// socket, on which the launcher sends their [`SocketName`] with copies before it replies.
    /// After the last name it sends nothing.
    #[prost(message, tag = "18")]
    NextSockets(SocketName),
}

impl Call {
    /// Features that the request requires and this launcher does not support.
    pub fn unsupported(&self) -> Features {
        match self {
            Call::Launch(call) => Features(call.features).unsupported(),
            Call::Enter(call) => Features(call.features).unsupported(),
            _ => Features::default(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SocketName {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct EnterCall {
    #[prost(bytes = "vec", tag = "1")]
    pub program: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub arguments: Vec<Vec<u8>>,
    /// `NAME=value`. A later entry replaces an earlier one of the same name.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub environment: Vec<Vec<u8>>,
    #[prost(uint32, tag = "4")]
    pub uid: u32,
    #[prost(uint32, tag = "5")]
    pub gid: u32,
    #[prost(uint32, repeated, tag = "6")]
    pub groups: Vec<u32>,
    /// Absolute working directory inside the container.
    #[prost(bytes = "vec", tag = "7")]
    pub directory: Vec<u8>,
    /// Name of the file in `directory` for the command's stdout and stderr. If empty, both go to
    /// the stdin descriptor.
    #[prost(bytes = "vec", tag = "8")]
    pub output: Vec<u8>,
    /// Capability bounding set. If absent, all capabilities are kept.
    #[prost(uint64, optional, tag = "9")]
    pub capabilities: Option<u64>,
    /// Seccomp filter, as in a launch.
    #[prost(bytes = "vec", tag = "10")]
    pub system_calls: Vec<u8>,
    /// [`Features`] that the launcher must support.
    #[prost(uint64, tag = "11")]
    pub features: u64,
    /// If not empty, the command gets the user, groups, capabilities and seccomp filter from the
    /// [`CommandContext`](crate::context::CommandContext) of this container instead of from this
    /// message. `environment` is added to the variables of that context.
    #[prost(string, tag = "12")]
    pub container: String,
    #[prost(bool, tag = "13")]
    pub no_new_privileges: bool,
    /// If true, the command also enters the user namespace of the target process. `uid`, `gid` and
    /// `groups` are host ids even then.
    #[prost(bool, tag = "14")]
    pub user_namespace: bool,
    /// Working directory of the command. If empty, the command runs in `directory`.
    #[prost(bytes = "vec", tag = "15")]
    pub working_directory: Vec<u8>,
    #[prost(message, repeated, tag = "16")]
    pub rlimits: Vec<ResourceLimit>,
    #[prost(uint64, tag = "17")]
    pub ambient_capabilities: u64,
    /// If true, the stdin descriptor carries input and output packets.
    #[prost(bool, tag = "18")]
    pub session: bool,
    #[prost(bool, tag = "19")]
    pub terminal: bool,
    /// If true, the last descriptor is the program to execute.
    #[prost(bool, tag = "20")]
    pub executable: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ContainerCall {
    #[prost(string, tag = "1")]
    pub container: String,
    /// Used only by `Signal`.
    #[prost(int32, tag = "2")]
    pub signal: i32,
}

/// A message from the launcher: a reply to one client, or an event for all clients.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LauncherMessage {
    #[prost(oneof = "Body", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub body: Option<Body>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Body {
    #[prost(message, tag = "1")]
    Done(Done),
    #[prost(message, tag = "2")]
    Refused(ErrorReply),
    #[prost(message, tag = "3")]
    Listing(Listing),
    #[prost(message, tag = "4")]
    Started(Record),
    #[prost(message, tag = "5")]
    LaunchFailed(Record),
    #[prost(message, tag = "6")]
    Exited(Record),
    #[prost(message, tag = "7")]
    Hello(Hello),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Done {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// Pid of the container's first process for `Launch`, otherwise 0.
    #[prost(int32, tag = "2")]
    pub pid: i32,
}

/// The reply to a `Hello` request, which describes the running launcher.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Hello {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(int32, tag = "2")]
    pub pid: i32,
    /// Format of the state that the launcher writes during an upgrade.
    #[prost(uint32, tag = "3")]
    pub format: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ErrorReply {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(enumeration = "RefusalCode", tag = "2")]
    pub code: i32,
    /// Error number of the failed system call, or 0 if the refusal has another cause.
    #[prost(int32, tag = "3")]
    pub errno: i32,
    #[prost(string, tag = "4")]
    pub message: String,
    /// Required [`Features`] that the launcher does not support.
    #[prost(uint64, tag = "5")]
    pub unsupported: u64,
}

/// Reason for refusing a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RefusalCode {
    /// A code that this version does not know.
    Unspecified = 0,
    /// The request is malformed or invalid.
    Invalid = 1,
    /// A container with this id exists: it is live, or it has ended and the agent has not sent
    /// `Forget` yet.
    Exists = 2,
    /// No container has this id.
    Unknown = 3,
    /// A limit of the launcher is reached.
    Full = 4,
    /// The container is still running; for `Shutdown`, any container is.
    Running = 5,
    /// The container has ended already.
    Ended = 6,
    /// A system call failed; see the errno.
    Failed = 7,
    /// The zygote died or timed out during a launch, so the container may or may not exist.
    Uncertain = 8,
}

/// One part of the answer to `List`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Listing {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(message, repeated, tag = "2")]
    pub containers: Vec<Record>,
    /// True for the last part of the listing.
    #[prost(bool, tag = "3")]
    pub last: bool,
}

/// A container and its state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Record {
    #[prost(string, tag = "1")]
    pub container: String,
    #[prost(enumeration = "State", tag = "2")]
    pub state: i32,
    #[prost(int32, tag = "3")]
    pub pid: i32,
    #[prost(uint64, tag = "4")]
    pub start_time_ticks: u64,
    /// Raw wait status, for `Exited`, and for `Failed` if the process died without a report.
    #[prost(int32, optional, tag = "5")]
    pub status: Option<i32>,
    /// Only for `Exited`: true if `status` is the command's status from the exit file, false if it
    /// is the status of `mezzo-init`.
    #[prost(bool, tag = "6")]
    pub recorded: bool,
    #[prost(uint32, tag = "7")]
    pub step: u32,
    #[prost(uint32, tag = "8")]
    pub index: u32,
    #[prost(int32, tag = "9")]
    pub errno: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum State {
    Unspecified = 0,
    Launching = 1,
    Running = 2,
    Failed = 3,
    Exited = 4,
}
