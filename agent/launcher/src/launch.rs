//! Validation of launch requests.

use std::ffi::CString;
use std::mem::take;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use mezzo_agent_container::ProcessSpec;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc::SIGTERM;
use nix::sys::stat::{SFlag, fstat};

use crate::confinement::ConfinementPlan;
use crate::credentials::{Credentials, init_needs_kill};
use crate::launch_files::LaunchFiles;
use crate::protocol::{CAP_KILL, EXIT_RECORD_SIZE, INIT_NAME, option};
use crate::request_error::RequestError;
use crate::{mounts, sysctls};

/// Maximum length of a container id in bytes. The id is also used as a directory name.
const MAX_ID: usize = 255;

/// The kernel's limit for the length of a host name.
const MAX_HOSTNAME: usize = 64;

/// The kernel's limit for the number of supplementary groups.
const MAX_GROUPS: usize = 65_536;

/// A validated launch request, converted to the form in which the forked child passes it to system
/// calls.
#[derive(Debug)]
pub(crate) struct ExecPlan {
    /// The request, without the command line and the environment, which have moved to the fields
    /// below.
    pub spec: ProcessSpec,
    pub files: LaunchFiles<OwnedFd>,
    /// Arguments of `mezzo-init`.
    pub arguments: Vec<CString>,
    pub environment: Vec<CString>,
    /// Mounts that restrict the container's view of the host. `None` if the container is not
    /// confined, or if it has an image and therefore sees nothing of the host.
    pub confinement: Option<ConfinementPlan>,
    /// The detached mount for `/dev`, which the launcher adds if the container needs it.
    pub devices: Option<OwnedFd>,
}

impl ExecPlan {
    /// Validates a request.
    pub fn new(mut spec: ProcessSpec, descriptors: Vec<OwnedFd>) -> Result<ExecPlan, RequestError> {
        check_spec(&spec)?;
        let files = LaunchFiles::from_descriptors(&spec, descriptors)?;
        check_exit_file(&files.exit_file)?;

        let mut arguments = vec![
            INIT_NAME.to_owned(),
            c_string("the options", init_options(&spec))?,
            c_string("the program", take(&mut spec.program))?,
        ];
        arguments.extend(c_strings("an argument", take(&mut spec.arguments))?);
        let environment = c_strings("the environment", take(&mut spec.environment))?;

        let confinement = match &spec.confinement {
            Some(confinement) if spec.rootfs.is_none() => Some(ConfinementPlan::new(confinement)?),
            _ => None,
        };
        Ok(ExecPlan { spec, files, arguments, environment, confinement, devices: None })
    }

    /// Returns the descriptors of the request, followed by that of [`ExecPlan::devices`].
    pub fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        let mut descriptors = self.files.descriptors();
        descriptors.extend(self.devices.as_ref().map(AsFd::as_fd));
        descriptors
    }

    pub fn credentials(&self) -> Credentials<'_> {
        let spec = &self.spec;
        let kill = if init_needs_kill(spec) { CAP_KILL } else { 0 };
        Credentials {
            uid: spec.uid,
            gid: spec.gid,
            groups: &spec.groups,
            user_namespace: self.files.user_namespace.as_ref().map(AsFd::as_fd),
            rlimits: &spec.rlimits,
            capabilities: spec.capabilities(),
            ambient_capabilities: spec.ambient_capabilities | kill,
            system_calls: &spec.system_calls,
            no_new_privileges: spec.no_new_privileges(),
        }
    }
}

/// Returns the argument of `mezzo-init` that holds its [options](option).
fn init_options(spec: &ProcessSpec) -> Vec<u8> {
    let letters = [
        (option::TERMINAL, spec.terminal),
        (option::SIGNAL_COMMAND_ONLY, spec.rootfs.is_some() && spec.pid_namespace),
        (option::NESTED_NAMESPACE, spec.has_separate_init()),
        (option::INPUT, spec.input),
        (option::OUTPUT_PACKETS, spec.output_packets),
        (option::DROP_KILL, init_needs_kill(spec)),
        (option::IMAGE, spec.rootfs.is_some()),
        (option::ROOTLESS, mezzo_agent_sys::is_rootless()),
    ];
    let mut options = spec.stop_signal.unwrap_or(SIGTERM as u32).to_string().into_bytes();
    options.extend(letters.into_iter().filter_map(|(letter, is_set)| is_set.then_some(letter)));
    options
}

fn check_spec(spec: &ProcessSpec) -> Result<(), RequestError> {
    let id = &spec.container;
    if id.is_empty() || id.len() > MAX_ID || id.chars().any(char::is_control) {
        return Err(RequestError::ContainerId { id: id.clone(), limit: MAX_ID });
    }
    if spec.arguments.is_empty() {
        return Err(RequestError::NoArguments);
    }
    check_ids(spec.uid, spec.gid, &spec.groups)?;

    if spec.pid_namespace && !spec.mount_namespace {
        return Err(RequestError::ProcNeedsMountNamespace);
    }
    if spec.nested_pid_namespace && !(spec.pid_namespace && spec.rootfs.is_some()) {
        return Err(RequestError::CannotNestPidNamespace);
    }
    if spec.join_pid_namespace && (spec.pid_namespace || spec.rootfs.is_none()) {
        return Err(RequestError::CannotJoinPidNamespace);
    }
    if let Some(name) = &spec.hostname {
        if !spec.uts_namespace {
            return Err(RequestError::HostnameNeedsUtsNamespace);
        }
        if name.is_empty() || name.len() > MAX_HOSTNAME {
            return Err(RequestError::Hostname { name: name.clone(), limit: MAX_HOSTNAME });
        }
    }

    if !spec.mount_namespace && (spec.confinement.is_some() || !spec.secrets.is_empty()) {
        return Err(RequestError::ConfinementNeedsMountNamespace);
    }
    if !spec.mount_namespace && (spec.rootfs.is_some() || !spec.mounts.is_empty()) {
        return Err(RequestError::MountsNeedMountNamespace);
    }
    if spec.rootfs.as_ref().is_some_and(|rootfs| !rootfs.working_directory.starts_with(b"/")) {
        return Err(RequestError::RelativeDirectoryInImage);
    }

    sysctls::check(spec)?;
    mounts::check_mounts(&spec.mounts, spec.rootfs.is_some())?;
    check_environment(&spec.environment)
}

fn check_exit_file(exit_file: &OwnedFd) -> Result<(), RequestError> {
    let mode = fcntl(exit_file, FcntlArg::F_GETFL).map(OFlag::from_bits_retain);
    if mode.map(|flags| flags & OFlag::O_ACCMODE) != Ok(OFlag::O_RDWR) {
        return Err(RequestError::ExitFileMode);
    }

    // Require a regular file: the event loop reads it when the container ends, and must not block.
    let status = fstat(exit_file).map_err(RequestError::ExitFileStat)?;
    if SFlag::from_bits_retain(status.st_mode) & SFlag::S_IFMT != SFlag::S_IFREG {
        return Err(RequestError::ExitFileType);
    }
    if usize::try_from(status.st_size).unwrap_or(0) < EXIT_RECORD_SIZE {
        return Err(RequestError::ExitFileSize);
    }
    Ok(())
}

pub(crate) fn check_ids(uid: u32, gid: u32, groups: &[u32]) -> Result<(), RequestError> {
    if uid == u32::MAX || gid == u32::MAX || groups.contains(&u32::MAX) {
        return Err(RequestError::ReservedId);
    }
    if groups.len() > MAX_GROUPS {
        return Err(RequestError::TooManyGroups { count: groups.len(), limit: MAX_GROUPS });
    }
    Ok(())
}

pub(crate) fn check_environment(environment: &[Vec<u8>]) -> Result<(), RequestError> {
    for variable in environment {
        if !variable.iter().skip(1).any(|&byte| byte == b'=') {
            return Err(RequestError::Variable(String::from_utf8_lossy(variable).into_owned()));
        }
    }
    Ok(())
}

pub(crate) fn c_strings(
    field: &'static str,
    values: Vec<Vec<u8>>,
) -> Result<Vec<CString>, RequestError> {
    values.into_iter().map(|bytes| c_string(field, bytes)).collect()
}

pub(crate) fn c_string(field: &'static str, bytes: Vec<u8>) -> Result<CString, RequestError> {
    CString::new(bytes).map_err(|error| {
        let position = error.nul_position();
        let text = String::from_utf8_lossy(&error.into_vec()).into_owned();
        RequestError::ZeroByte { field, text, position }
    })
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    fn valid_spec() -> ProcessSpec {
        ProcessSpec {
            container: "c1".into(),
            program: b"sh".to_vec(),
            arguments: vec![b"sh".to_vec()],
            environment: vec![b"A=1".to_vec()],
            pid_namespace: true,
            mount_namespace: true,
            ..ProcessSpec::default()
        }
    }

    fn descriptors(count: usize) -> Vec<OwnedFd> {
        let file = || {
            let file = tempfile::tempfile().expect("file");
            file.set_len(EXIT_RECORD_SIZE as u64).expect("length");
            OwnedFd::from(file)
        };
        (0..count).map(|_| file()).collect()
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut ProcessSpec), fragment: &str) {
        let mut spec = valid_spec();
        change(&mut spec);
        let error = ExecPlan::new(spec, descriptors(5)).expect_err("must be refused");
        assert!(error.to_string().contains(fragment), "{error}");
    }

    #[test]
    fn errors_name_the_invalid_field() {
        check(|call| call.container.clear(), "container id \"\"");
        check(|call| call.container = "x".repeat(256), "1 to 255 bytes");
        check(|call| call.container = "a\nb".into(), "control characters");
        check(|call| call.arguments.clear(), "argument vector is empty");
        check(|call| call.uid = u32::MAX, "not a valid user or group id");
        check(|call| call.groups = vec![u32::MAX], "not a valid user or group id");
        check(|call| call.mount_namespace = false, "mount namespace");
        check(|call| call.nested_pid_namespace = true, "process 1 only");
        check(|call| call.hostname = Some("h".into()), "UTS namespace");
        check(|call| call.environment = vec![b"A".to_vec()], "entry \"A\" is not");
        check(|call| call.environment = vec![b"=A".to_vec()], "entry \"=A\" is not");
        check(|call| call.program = b"a\0b".to_vec(), "zero byte at 1");
        check(|call| call.arguments.push(b"\0".to_vec()), "zero byte at 0");
    }

    #[test]
    fn descriptors_are_counted_and_the_exit_file_must_be_readable() {
        ExecPlan::new(valid_spec(), descriptors(21)).expect("21 descriptors should be accepted");
        for count in [0, 4, 22] {
            let error = ExecPlan::new(valid_spec(), descriptors(count)).expect_err("wrong count");
            assert!(error.to_string().contains("descriptors"), "{error}");
        }

        let mut wrong = descriptors(4);
        let null = File::options().write(true).open("/dev/null").expect("/dev/null");
        wrong.push(null.into());
        let error = ExecPlan::new(valid_spec(), wrong).expect_err("write only");
        assert!(error.to_string().contains("reading and writing"), "{error}");

        let mut wrong = descriptors(4);
        let null = File::options().read(true).write(true).open("/dev/null").expect("/dev/null");
        wrong.push(null.into());
        let error = ExecPlan::new(valid_spec(), wrong).expect_err("a device");
        assert!(error.to_string().contains("regular file"), "{error}");

        let mut wrong = descriptors(4);
        wrong.push(tempfile::tempfile().expect("file").into());
        let error = ExecPlan::new(valid_spec(), wrong).expect_err("an empty file");
        assert!(error.to_string().contains("8 bytes or more"), "{error}");
    }
}
