//! The `mezzo-launcher` binary. The library crate documents the design.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use mezzo_agent_launcher::{
    Chain, ResumeConfig, ServeError, ServerConfig, ThawGuard, formats_line, resume, serve,
};
use nix::sys::stat::{Mode, umask};

const USAGE: &str = "\
usage: mezzo-launcher --socket PATH [--log PATH] [--cgroup-procs PATH]... [--foreground]

Parent of a Mezzo agent's containers. The agent starts it; it listens at the socket, goes into the
background and outlives the agent.

  --socket PATH        socket to listen on; the launcher also locks PATH.lock
  --log PATH           file to append messages to (default: none)
  --cgroup-procs PATH  cgroup.procs of a cgroup to move to first; may be repeated
  --foreground         do not go into the background
  --formats            print the state formats supported for in-place upgrades, and exit

During an in-place upgrade, the launcher executes the new binary with
--resume FD (its state). A rollback adds --refused REASON.

With --thaw LIST --timeout-ms N instead of --socket, it thaws the cgroups in the file LIST when its
standard input closes or the time is over. The agent starts such a process for each pause.
";

/// `EX_USAGE` from sysexits.h.
const EXIT_USAGE: u8 = 64;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    if arguments.iter().any(|argument| argument == "--formats") {
        print!("{}", formats_line());
        return ExitCode::SUCCESS;
    }

    if let Err(problem) = mezzo_fault_points::arm() {
        eprintln!("mezzo-launcher: {problem}");
        return ExitCode::from(EXIT_USAGE);
    }
    let command = match parse(arguments) {
        Ok(command) => command,
        Err(error) => {
            eprintln!("mezzo-launcher: {error}\n\n{USAGE}");
            return ExitCode::from(EXIT_USAGE);
        }
    };

    // The modes of mount points and other files must not depend on the umask of the parent process.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    match command.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("mezzo-launcher: {}", Chain(&error));
            ExitCode::FAILURE
        }
    }
}

enum Command {
    Serve(ServerConfig),
    Resume(ResumeConfig),
    Thaw(ThawGuard),
}

impl Command {
    fn run(self) -> Result<(), ServeError> {
        match self {
            Command::Serve(config) => serve(config),
            Command::Resume(config) => resume(config),
            Command::Thaw(guard) => guard.run().map_err(ServeError::Thaw),
        }
    }
}

/// An invalid command line.
#[derive(Debug, thiserror::Error)]
enum UsageError {
    #[error("{option} needs {expected} after it")]
    NoValue { option: String, expected: &'static str },
    #[error("--resume needs the number of a descriptor")]
    Descriptor,
    #[error("--thaw needs --timeout-ms with a number of milliseconds")]
    Timeout,
    #[error("unknown option {0}")]
    UnknownOption(String),
    #[error("--socket is required")]
    NoSocket,
    #[error("--socket {0:?} must be an absolute path")]
    RelativeSocket(PathBuf),
}

fn parse(arguments: Vec<OsString>) -> Result<Command, UsageError> {
    let mut socket = None;
    let mut log = None;
    let mut cgroup_procs = Vec::new();
    let mut foreground = false;
    let mut state = None;
    let mut rollback_reason = None;
    let mut freeze_list = None;
    let mut timeout_ms = None;

    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let name = argument.to_string_lossy().into_owned();
        let mut value = |expected| {
            let value = arguments.next().filter(|value| !value.is_empty());
            value.ok_or_else(|| UsageError::NoValue { option: name.clone(), expected })
        };
        match name.as_str() {
            "--socket" => socket = Some(PathBuf::from(value("a path")?)),
            "--log" => log = Some(value("a path")?.into()),
            "--cgroup-procs" => cgroup_procs.push(value("a path")?.into()),
            "--foreground" => foreground = true,
            "--resume" => {
                let number = value("a descriptor's number")?;
                let number = number.to_str().and_then(|number| number.parse().ok());
                state = Some(number.ok_or(UsageError::Descriptor)?);
            }
            "--refused" => {
                rollback_reason = Some(value("a reason")?.to_string_lossy().into_owned());
            }
            "--thaw" => freeze_list = Some(PathBuf::from(value("a path")?)),
            "--timeout-ms" => timeout_ms = value("a number")?.to_string_lossy().parse().ok(),
            _ => return Err(UsageError::UnknownOption(name)),
        }
    }

    if let Some(list) = freeze_list {
        let timeout = Duration::from_millis(timeout_ms.ok_or(UsageError::Timeout)?);
        return Ok(Command::Thaw(ThawGuard { list, timeout, cgroup_procs }));
    }

    let socket = socket.ok_or(UsageError::NoSocket)?;
    if !socket.is_absolute() {
        return Err(UsageError::RelativeSocket(socket));
    }
    Ok(match state {
        Some(state) => Command::Resume(ResumeConfig { socket, state, rollback_reason }),
        None => Command::Serve(ServerConfig { socket, log, cgroup_procs, foreground }),
    })
}
