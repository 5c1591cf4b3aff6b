//! Requests to run an additional command in a container, and their validation.
//!
//! The launcher keeps no state for such a command. The caller holds a socket that delivers
//! [`CheckReport`]s. Closing the socket kills the command and its descendants.

use std::collections::BTreeMap;
use std::ffi::{CString, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use mezzo_agent_container::ResourceLimit;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

use crate::context::CommandContext;
use crate::credentials::Credentials;
use crate::failure::{Failure, Report, parse_report};
use crate::features::Features;
use crate::launch::{c_string, c_strings, check_environment, check_ids};
use crate::protocol::{self, CHECK_NAME, option};
use crate::request_error::RequestError;
use crate::session::SessionOptions;
use crate::wire::{Call, ENTER_DESCRIPTORS, EnterCall, MAX_CGROUPS};

/// The [output file](EnterSpec::output) of checks. Unlike other files, it is created on demand, and
/// emptied when it is full.
pub const CHECK_OUTPUT: &str = ".check-output";

/// A command to run in the namespaces of a live process.
#[derive(Clone, Debug)]
pub struct EnterSpec<'a> {
    /// See the same field of [`ProcessSpec`](mezzo_agent_container::ProcessSpec).
    pub program: OsString,
    pub arguments: Vec<OsString>,
    /// Environment variables as `NAME=value`. If a name occurs twice, the last value applies.
    pub environment: Vec<OsString>,
    pub run_as: RunAs,
    /// Absolute path of the working directory inside the container.
    pub directory: PathBuf,
    /// Name of a file in `directory` to which the command's stdout and stderr are appended. If this
    /// is not a regular file that the command's user can write, or is `None`, both streams are
    /// written to the `stdin` descriptor instead.
    pub output: Option<OsString>,
    /// Descriptor of the process whose namespaces are entered.
    pub pidfd: BorrowedFd<'a>,
    /// The command's standard input. It must be writable too, because it is the fallback for
    /// `output`.
    pub stdin: BorrowedFd<'a>,
    /// Socket on which the command's start and exit are reported. Create a socket pair with
    /// [`check_socket`], and pass its second socket here.
    pub report: BorrowedFd<'a>,
    /// `cgroup.procs` (or `tasks`, for v1) of each cgroup to join, open for writing; at most 16.
    pub cgroup_procs: Vec<BorrowedFd<'a>>,
    /// Exchanges the command's input and output in packets. `stdin` must then be `report`, and
    /// `output` must be `None`.
    pub session: Option<SessionOptions<'a>>,
}

/// User, capabilities and seccomp filter of a command that enters a container.
#[derive(Clone, Debug)]
pub enum RunAs {
    /// Runs the command with the user, restrictions and environment that the container with this id
    /// was launched with. The variables in [`EnterSpec`] take precedence. The request is refused
    /// with `Unknown` if the launcher has not stored those settings, for example because an earlier
    /// launcher started the container.
    Container(String),
    /// Runs the command with this user and these restrictions.
    Context(CommandContext),
}

/// Creates a socket pair: the caller's non-blocking end, and the end for [`EnterSpec::report`].
pub fn check_socket() -> std::io::Result<(OwnedFd, OwnedFd)> {
    let flags = SockFlag::SOCK_CLOEXEC;
    let (caller_end, report) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
    let nonblocking = nix::fcntl::FcntlArg::F_SETFL(nix::fcntl::OFlag::O_NONBLOCK);
    nix::fcntl::fcntl(&caller_end, nonblocking)?;
    Ok((caller_end, report))
}

/// Progress of a command that entered a container. Its parent process, `mezzo-check`, sends these
/// reports over a socket. If the socket closes without `Failed` or `Ended`, `mezzo-check` was
/// killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckReport {
    /// The command has started: its exec succeeded.
    Started,
    /// The command could not be executed.
    Failed(Failure),
    /// The command ended with this raw status of wait(2).
    Ended(i32),
}

impl CheckReport {
    /// Size of a report in bytes.
    pub const SIZE: usize = protocol::RECORD_SIZE;

    /// Parses a packet. Returns `None` if it is not a valid report.
    pub fn parse(packet: &[u8]) -> Option<CheckReport> {
        match parse_report(packet)? {
            Report::Started => Some(CheckReport::Started),
            Report::Failed(failure) => Some(CheckReport::Failed(failure)),
            Report::Ended(status) => Some(CheckReport::Ended(status)),
        }
    }
}

impl EnterSpec<'_> {
    pub(crate) fn call(&self) -> Call {
        let bytes = |text: &OsString| text.as_bytes().to_vec();
        let mut call = EnterCall {
            program: bytes(&self.program),
            arguments: self.arguments.iter().map(bytes).collect(),
            environment: self.environment.iter().map(bytes).collect(),
            directory: self.directory.as_os_str().as_bytes().to_vec(),
            output: self.output.as_ref().map(bytes).unwrap_or_default(),
            session: self.session.is_some(),
            terminal: self.session.is_some_and(|session| session.terminal),
            executable: self.executable().is_some(),
            features: Features::BASELINE.0,
            ..EnterCall::default()
        };
        match &self.run_as {
            RunAs::Container(container) => call.container.clone_from(container),
            RunAs::Context(context) => context.apply(&mut call),
        }
        Call::Enter(call)
    }

    fn executable(&self) -> Option<BorrowedFd<'_>> {
        self.session?.executable
    }

    /// Returns the descriptors in wire order.
    pub(crate) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        let fixed = [self.pidfd, self.stdin, self.report];
        fixed
            .into_iter()
            .chain(self.cgroup_procs.iter().copied())
            .chain(self.executable())
            .collect()
    }
}

/// The variables that a command gets in addition to the variables of its request.
#[derive(Debug)]
pub(crate) enum BaseEnvironment {
    Empty,
    /// The variables that the container was launched with, each followed by a zero byte.
    Stored(Vec<u8>),
    /// The variables of the process whose namespaces the command enters.
    Inherited,
}

impl BaseEnvironment {
    pub fn of(context: &CommandContext) -> BaseEnvironment {
        if context.environment.is_empty() {
            BaseEnvironment::Inherited
        } else {
            BaseEnvironment::Stored(context.environment.clone())
        }
    }
}

/// A validated [`EnterSpec`] request.
#[derive(Debug)]
pub(crate) struct EnterPlan {
    /// Arguments of `mezzo-init`.
    pub arguments: Vec<CString>,
    /// The variables of the request. A name may occur twice.
    pub environment: Vec<CString>,
    pub base_environment: BaseEnvironment,
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    pub capabilities: u64,
    pub no_new_privileges: bool,
    pub system_calls: Vec<u8>,
    pub user_namespace: bool,
    pub rlimits: Vec<ResourceLimit>,
    pub ambient_capabilities: u64,
    pub directory: CString,
    /// The command's working directory. If empty, the command runs in `directory`. The output file
    /// is opened in `directory` in either case.
    pub working_directory: CString,
    /// Name of the file in `directory` for the command's stdout and stderr. If empty, the
    /// descriptor in the field `stdin` is used for these streams too.
    pub output: CString,
    pub pidfd: OwnedFd,
    pub stdin: OwnedFd,
    pub report: OwnedFd,
    pub cgroup_procs: Vec<OwnedFd>,
    pub executable: Option<OwnedFd>,
}

impl EnterPlan {
    /// Validates a request.
    pub fn new(call: EnterCall, mut descriptors: Vec<OwnedFd>) -> Result<EnterPlan, RequestError> {
        if call.arguments.is_empty() {
            return Err(RequestError::NoArguments);
        }
        check_ids(call.uid, call.gid, &call.groups)?;
        check_environment(&call.environment)?;
        if !call.directory.starts_with(b"/") {
            let directory = String::from_utf8_lossy(&call.directory);
            return Err(RequestError::RelativeDirectory(directory.into_owned()));
        }
        if call.output.contains(&b'/') {
            let output = String::from_utf8_lossy(&call.output);
            return Err(RequestError::OutputPath(output.into_owned()));
        }

        // The fixed descriptors come first, then the cgroups, then the optional executable.
        let executable = descriptors.pop_if(|_| call.executable);
        let count = descriptors.len();
        let cgroup_procs = descriptors.split_off(ENTER_DESCRIPTORS.min(count));
        let [pidfd, stdin, report] = match <[OwnedFd; ENTER_DESCRIPTORS]>::try_from(descriptors) {
            Ok(fixed) if cgroup_procs.len() <= MAX_CGROUPS => fixed,
            _ => {
                let request = "the request to run a command in a container";
                return Err(RequestError::Descriptors { request, count, min: ENTER_DESCRIPTORS });
            }
        };

        let letters = [
            (option::INPUT, call.session),
            (option::OUTPUT_PACKETS, call.session),
            (option::TERMINAL, call.terminal),
            (option::EXECUTABLE, call.executable),
        ];
        let options = letters.into_iter().filter_map(|(letter, is_set)| is_set.then_some(letter));
        let options = c_string("the options", options.collect())?;
        let mut arguments =
            vec![CHECK_NAME.to_owned(), options, c_string("the program", call.program)?];
        arguments.extend(c_strings("an argument", call.arguments)?);

        Ok(EnterPlan {
            arguments,
            environment: c_strings("the environment", call.environment)?,
            base_environment: BaseEnvironment::Empty,
            uid: call.uid,
            gid: call.gid,
            groups: call.groups,
            capabilities: call.capabilities.unwrap_or(u64::MAX),
            no_new_privileges: call.no_new_privileges,
            system_calls: call.system_calls,
            user_namespace: call.user_namespace,
            rlimits: call.rlimits,
            ambient_capabilities: call.ambient_capabilities,
            directory: c_string("the working directory", call.directory)?,
            working_directory: c_string("the working directory", call.working_directory)?,
            output: c_string("the output", call.output)?,
            pidfd,
            stdin,
            report,
            cgroup_procs,
            executable,
        })
    }

    pub fn credentials(&self) -> Credentials<'_> {
        Credentials {
            uid: self.uid,
            gid: self.gid,
            groups: &self.groups,
            user_namespace: self.user_namespace.then(|| self.pidfd.as_fd()),
            rlimits: &self.rlimits,
            capabilities: self.capabilities,
            ambient_capabilities: self.ambient_capabilities,
            system_calls: &self.system_calls,
            no_new_privileges: self.no_new_privileges,
        }
    }

    /// Returns the descriptors that must stay open in the forked child.
    pub fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        let fixed = [&self.pidfd, &self.stdin, &self.report].into_iter();
        fixed.chain(&self.cgroup_procs).chain(&self.executable).map(AsFd::as_fd).collect()
    }
}

/// Merges `inherited`, in the format of `/proc/PID/environ`, with the variables in `overrides`,
/// which take precedence.
pub(crate) fn merge_environments(inherited: &[u8], overrides: &[CString]) -> Vec<CString> {
    let inherited = inherited.split(|&byte| byte == 0).filter(|entry| !entry.is_empty());
    let all =
        inherited.chain(overrides.iter().map(CString::as_bytes)).map(<[u8]>::to_vec).collect();
    deduplicate_variables(all).into_iter().filter_map(|entry| CString::new(entry).ok()).collect()
}

/// Keeps the last variable of each name, because programs disagree on which duplicate applies.
fn deduplicate_variables(environment: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let name = |entry: &[u8]| entry.split(|&byte| byte == b'=').next().map(<[u8]>::to_vec);
    let by_name: BTreeMap<_, _> =
        environment.into_iter().map(|entry| (name(&entry), entry)).collect();
    by_name.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptors(count: usize) -> Vec<OwnedFd> {
        (0..count).map(|_| OwnedFd::from(tempfile::tempfile().expect("file"))).collect()
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut EnterCall), fragment: &str) {
        let mut call = EnterCall {
            program: b"sh".to_vec(),
            arguments: vec![b"sh".to_vec()],
            environment: vec![b"A=1".to_vec()],
            directory: b"/tmp".to_vec(),
            ..EnterCall::default()
        };
        EnterPlan::new(call.clone(), descriptors(5)).expect("the call should be valid");
        change(&mut call);
        let error = EnterPlan::new(call, descriptors(5)).expect_err("must be refused");
        assert!(error.to_string().contains(fragment), "{error}");
    }

    #[test]
    fn plan_leaves_merging_of_variables_to_forked_child() {
        let call = EnterCall {
            arguments: vec![b"sh".to_vec()],
            environment: vec![b"A=1".to_vec(), b"A=2".to_vec()],
            directory: b"/".to_vec(),
            ..EnterCall::default()
        };
        let plan = EnterPlan::new(call, descriptors(3)).expect("the call should be valid");
        assert_eq!(plan.environment, [c"A=1".to_owned(), c"A=2".to_owned()]);
        assert_eq!(merge_environments(b"", &plan.environment), [c"A=2".to_owned()]);
    }

    #[test]
    fn own_variables_replace_inherited_variables() {
        let merged = merge_environments(b"A=1\0B=2\0", &[c"A=3".to_owned()]);
        assert_eq!(merged, [c"A=3".to_owned(), c"B=2".to_owned()]);
    }

    #[test]
    fn later_variables_replace_earlier_ones() {
        let environment = ["A=1", "B=x=y", "C=3", "A=2", "C="].map(|text| text.as_bytes().to_vec());
        let expected = ["A=2", "B=x=y", "C="].map(|text| text.as_bytes().to_vec());
        assert_eq!(deduplicate_variables(environment.into()), expected);
    }

    #[test]
    fn errors_name_the_invalid_field() {
        check(|call| call.arguments.clear(), "argument vector is empty");
        check(|call| call.uid = u32::MAX, "not a valid user or group id");
        check(|call| call.environment = vec![b"A".to_vec()], "entry \"A\" is not");
        check(|call| call.directory = b"tmp".to_vec(), "\"tmp\" is not absolute");
        check(|call| call.directory = b"/\0".to_vec(), "zero byte at 1");
        check(|call| call.output = b"../x".to_vec(), "must be in the working directory");

        for count in [0, 2, 20] {
            let call = EnterCall {
                arguments: vec![b"sh".to_vec()],
                directory: b"/".to_vec(),
                ..EnterCall::default()
            };
            let error = EnterPlan::new(call, descriptors(count)).expect_err("wrong count");
            assert!(error.to_string().contains("3 to 19 are needed"), "{error}");
        }
    }
}
