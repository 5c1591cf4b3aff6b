//! Forwards signals to the command. SIGTERM is the request to stop, and becomes the container's
//! stop signal.
//!
//! In an image only the command gets a signal, as in Docker, so that a server can stop its workers
//! in order. Without an image the command's process group gets the signal, because tasks that were
//! written for Mesos expect that.
//!
//! The stop signal is the Docker parameter `stop-signal`, or else the image's `STOPSIGNAL`, or else
//! SIGTERM. A waiting shell ignores SIGINT, SIGQUIT and SIGWINCH, so its whole process group gets
//! these signals unless the shell traps them. With `pid=host`, the group gets every stop signal.
//!
//! With `init=false`, the command must reap orphans, and ignores a stop signal for which it has no
//! handler. When it ends, all other processes get SIGKILL.

use crate::options::Options;
use crate::protocol::KILL_REQUEST;
use crate::{processes, syscall};

const SIGINT: i32 = 2;
const SIGQUIT: i32 = 3;
const SIGTERM: i32 = 15;
const SIGWINCH: i32 = 28;

pub struct Forwarder {
    command: i32,
    options: Options,
    /// True if init is process 1 of the command's pid namespace, so that `/proc` lists the
    /// container's processes.
    owns_namespace: bool,
    has_command_ended: bool,
    /// Set by a stop request if `owns_namespace` is true. The members of the command's process
    /// group have received the stop signal unless their pid is above this value.
    last_signalled_pid: Option<i32>,
}

impl Forwarder {
    pub fn new(command: i32, options: Options) -> Forwarder {
        let owns_namespace = syscall::own_pid() == 1 && !options.nested_namespace;
        Forwarder {
            command,
            options,
            owns_namespace,
            has_command_ended: false,
            last_signalled_pid: None,
        }
    }

    pub fn forward(&mut self, received: i32) {
        // A restarted agent repeats its stop request, and the command's pid may have been reused by
        // then.
        if self.has_command_ended {
            return;
        }

        let signal = match received {
            SIGTERM => self.options.stop_signal.into(),
            KILL_REQUEST if self.options.rootless => processes::SIGKILL,
            other => other,
        };
        let to_group = !self.options.signal_command_only || self.would_be_lost_in_shell(signal);
        if received == SIGTERM && self.owns_namespace {
            self.last_signalled_pid =
                Some(if to_group { processes::last_pid().unwrap_or(i32::MAX) } else { 0 });
        }

        if to_group {
            syscall::signal_group(self.command, signal);
        } else {
            syscall::kill(self.command, signal);
        }
    }

    /// Returns whether the command is a shell that would neither exit on `signal` nor pass it on. A
    /// shell assumes that a terminal has sent such a signal to the whole process group, and keeps
    /// waiting for its child.
    fn would_be_lost_in_shell(&self, signal: i32) -> bool {
        // Shells catch SIGINT even without a trap, but a script that traps SIGINT usually traps
        // SIGTERM too.
        let has_trap =
            || processes::command_catches(if signal == SIGINT { SIGTERM } else { signal });
        matches!(signal, SIGINT | SIGQUIT | SIGWINCH)
            && self.owns_namespace
            && (processes::command_is_shell() || (processes::command_is_script() && !has_trap()))
    }

    /// After a stop request, sends the stop signal to the remaining processes that have not
    /// received it.
    pub fn handle_end_of_command(&mut self) {
        self.has_command_ended = true;
        if let Some(last) = self.last_signalled_pid {
            processes::signal_others(self.command, last, self.options.stop_signal.into());
        }
    }

    /// Returns whether processes that were asked to stop are still running.
    pub fn is_waiting(&self) -> bool {
        self.last_signalled_pid.is_some() && syscall::has_children()
    }
}
