//! The launcher's table of containers. A container stays in the table from its launch until the
//! agent sends a `Forget` request.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use prost::bytes::Bytes;

use crate::container::{Container, ContainerState};
use crate::context::CommandContext;
use crate::exit_file::read_exit_file;
use crate::failure::{Failure, Report, Step};
use crate::wire::RefusalCode;

/// Maximum number of live containers; each uses one descriptor.
const MAX_LIVE: usize = 16_384;

/// Maximum number of ended containers. Beyond it the oldest is dropped; its exit file still has the
/// status.
pub const MAX_ENDED: usize = 4_096;

/// Maximum total size in bytes of the stored [`CommandContext`]s, which hold the user, restrictions
/// and environment for a container's checks. The limit is needed because frameworks choose the
/// environments, and no task is charged for this memory. Beyond the limit, a context is stored
/// without its environment, which each check then reads from the container's first process.
const MAX_CONTEXT_BYTES: usize = 128 * 1024 * 1024;

/// Size limit in bytes for each new command context once [`MAX_CONTEXT_BYTES`] is reached. The
/// environment and the seccomp filter do not count. A larger context is not stored, so the agent
/// must send it with each health check.
const MAX_SMALL_CONTEXT: usize = 8 * 1024;

/// State that only a live container has.
#[derive(Debug)]
struct LiveState {
    exit_file: File,
    context: Option<CommandContext>,
    /// The launch failure that the status pipe reported.
    failure: Option<Failure>,
}

#[derive(Debug)]
struct Entry {
    container: Container,
    live: Option<LiveState>,
    /// Sequence number that orders ended containers.
    end_sequence: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    entries: BTreeMap<String, Entry>,
    by_pid: HashMap<i32, String>,
    by_end: BTreeMap<u64, String>,
    last_end_sequence: u64,
    /// Total size in bytes of all stored command contexts.
    context_bytes: usize,
    /// The seccomp filter of the latest launch. Later containers with an equal filter share this
    /// buffer.
    filter: Bytes,
}

/// The state of a live container that the new binary needs after an upgrade.
pub(crate) struct LiveEntry<'a> {
    pub container: &'a Container,
    pub exit_file: BorrowedFd<'a>,
    /// The cause of a failed launch, if the container's first process has reported one.
    pub failure: Option<Failure>,
    pub context: Option<&'a CommandContext>,
}

impl Table {
    /// Checks that a new container with this id can be added: the id is unused, and the limit on
    /// running containers is not reached.
    pub fn check_new(&self, id: &str) -> Result<(), (RefusalCode, String)> {
        if let Some(entry) = self.entries.get(id) {
            let state =
                if entry.live.is_some() { "running" } else { "still listed after its exit" };
            let message =
                format!("container {id:?} exists and is {state}; container ids cannot be reused");
            return Err((RefusalCode::Exists, message));
        }
        if self.by_pid.len() >= MAX_LIVE {
            let message =
                format!("the launcher's limit of {MAX_LIVE} running containers is reached");
            return Err((RefusalCode::Full, message));
        }
        Ok(())
    }

    /// Adds a live container after its launch, or restores it after an upgrade.
    pub fn insert(
        &mut self,
        container: Container,
        exit_file: OwnedFd,
        failure: Option<Failure>,
        context: Option<CommandContext>,
    ) {
        let context = context.and_then(|context| self.admit_context(context));
        let live = Some(LiveState { exit_file: exit_file.into(), context, failure });
        self.by_pid.insert(container.pid, container.id.clone());
        self.entries.insert(container.id.clone(), Entry { container, live, end_sequence: 0 });
    }

    fn admit_context(&mut self, mut context: CommandContext) -> Option<CommandContext> {
        if self.context_bytes + context.size() > MAX_CONTEXT_BYTES {
            // The memory limit for contexts is reached. Drop the environment, but keep the user and
            // the restrictions. Otherwise containers with large environments could use up the
            // limit, and so weaken the isolation of other containers' health checks. The size check
            // below excludes the seccomp filter, because filters come from the operator, not from
            // frameworks.
            context.environment = Vec::new();
            if context.size() - context.system_calls.len() > MAX_SMALL_CONTEXT {
                return None;
            }
        }
        self.context_bytes += context.size();

        if context.system_calls == self.filter {
            context.system_calls = self.filter.clone();
        } else {
            self.filter = context.system_calls.clone();
        }
        Some(context)
    }

    /// Returns the user, restrictions and environment that a live container's command was launched
    /// with.
    pub fn context(&self, id: &str) -> Result<&CommandContext, (RefusalCode, String)> {
        self.live_pid(id)?;
        let live = self.entries.get(id).and_then(|entry| entry.live.as_ref());
        live.and_then(|live| live.context.as_ref()).ok_or_else(|| {
            let message = format!(
                "this launcher has not kept the user and environment of container {id:?}, so it \
                 cannot run a command with them"
            );
            (RefusalCode::Unknown, message)
        })
    }

    /// Updates a container's state with the launch outcome that its status pipe reported. Returns
    /// the container if its command has just started.
    pub fn report(&mut self, id: &str, report: Report) -> Option<&Container> {
        let entry = self.entries.get_mut(id)?;
        let live = entry.live.as_mut()?;
        match report {
            Report::Started => {
                entry.container.state = ContainerState::Running;
                Some(&entry.container)
            }
            Report::Failed(failure) => {
                live.failure = Some(failure);
                None
            }
            // Containers never send `Ended`. Only `mezzo-check`, which supervises a check's
            // command, sends it, directly to the agent.
            Report::Ended(_) => None,
        }
    }

    /// The id of the live container whose first process has this pid.
    pub fn id_of(&self, pid: i32) -> Option<String> {
        self.by_pid.get(&pid).cloned()
    }

    /// Records that the first process was reaped with this raw wait status. Returns the ended
    /// container.
    pub fn reaped(&mut self, pid: i32, status: i32) -> Option<&Container> {
        let id = self.by_pid.remove(&pid)?;
        let entry = self.entries.get_mut(&id)?;
        let live = entry.live.take()?;
        self.context_bytes -= live.context.as_ref().map_or(0, CommandContext::size);

        entry.container.state = match (entry.container.state, live.failure) {
            (ContainerState::Launching, Some(failure)) => ContainerState::Failed(failure),
            (ContainerState::Launching, None) => ContainerState::Failed(Failure {
                step: Step::Init,
                index: 0,
                errno: 0,
                status: Some(status),
            }),
            // If the exit file is unreadable, report the status of `mezzo-init` instead, as if the
            // file held no status.
            _ => match read_exit_file(&live.exit_file) {
                Ok(Some(status)) => ContainerState::Exited { status, recorded: true },
                Ok(None) | Err(_) => ContainerState::Exited { status, recorded: false },
            },
        };

        self.last_end_sequence += 1;
        entry.end_sequence = self.last_end_sequence;
        self.by_end.insert(self.last_end_sequence, id.clone());
        if self.by_end.len() > MAX_ENDED
            && let Some((_, oldest)) = self.by_end.pop_first()
        {
            self.entries.remove(&oldest);
        }
        self.entries.get(&id).map(|entry| &entry.container)
    }

    /// Drops an ended container.
    pub fn forget(&mut self, id: &str) -> Result<(), (RefusalCode, String)> {
        let entry = self.entries.get(id).ok_or_else(|| unknown_container(id))?;
        if entry.live.is_some() {
            let message = format!("container {id:?} has not ended; kill it first");
            return Err((RefusalCode::Running, message));
        }
        self.by_end.remove(&entry.end_sequence);
        self.entries.remove(id);
        Ok(())
    }

    /// Returns the pid of a live container's first process. The pid is safe to signal, because the
    /// kernel does not reuse it before the launcher has reaped the process.
    pub fn live_pid(&self, id: &str) -> Result<i32, (RefusalCode, String)> {
        let entry = self.entries.get(id).ok_or_else(|| unknown_container(id))?;
        if entry.live.is_none() {
            return Err((RefusalCode::Ended, format!("container {id:?} has ended already")));
        }
        Ok(entry.container.pid)
    }

    pub fn live_count(&self) -> usize {
        self.by_pid.len()
    }

    pub fn live_containers(&self) -> impl Iterator<Item = LiveEntry<'_>> {
        self.entries.values().filter_map(|entry| {
            let live = entry.live.as_ref()?;
            Some(LiveEntry {
                container: &entry.container,
                exit_file: live.exit_file.as_fd(),
                failure: live.failure,
                context: live.context.as_ref(),
            })
        })
    }

    /// Returns the ended containers, in the order in which they ended.
    pub fn ended_containers(&self) -> impl Iterator<Item = &Container> {
        self.by_end.values().filter_map(|id| Some(&self.entries.get(id)?.container))
    }

    /// Restores an ended container after an upgrade, as the most recently ended.
    pub fn restore_ended(&mut self, container: Container) {
        self.last_end_sequence += 1;
        self.by_end.insert(self.last_end_sequence, container.id.clone());
        let id = container.id.clone();
        self.entries
            .insert(id, Entry { container, live: None, end_sequence: self.last_end_sequence });
    }

    pub fn containers(&self) -> impl Iterator<Item = &Container> {
        self.entries.values().map(|entry| &entry.container)
    }
}

fn unknown_container(id: &str) -> (RefusalCode, String) {
    (RefusalCode::Unknown, format!("unknown container {id:?}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn file(content: &str) -> OwnedFd {
        let mut file = tempfile::tempfile().expect("file");
        file.write_all(content.as_bytes()).expect("write");
        file.into()
    }

    /// Inserts a launching container with an environment of size `bytes`.
    fn insert(table: &mut Table, id: &str, pid: i32, content: &str, bytes: usize) {
        let state = ContainerState::Launching;
        let container = Container { id: id.into(), pid, start_time_ticks: 5, state };
        let context = CommandContext { environment: vec![b'x'; bytes], ..Default::default() };
        table.insert(container, file(content), None, Some(context));
    }

    fn state(table: &Table, id: &str) -> Option<ContainerState> {
        table.containers().find(|c| c.id == id).map(|c| c.state)
    }

    #[test]
    fn reports_exit_with_and_without_recorded_status() {
        let mut table = Table::default();
        for (id, pid, content) in [("a", 10, "768\n"), ("b", 11, "    ")] {
            table.check_new(id).expect("new");
            insert(&mut table, id, pid, content, 0);
            assert_eq!(table.check_new(id).expect_err("exists").0, RefusalCode::Exists);
            assert!(table.report(id, Report::Started).is_some());
            assert_eq!(table.forget(id).expect_err("runs").0, RefusalCode::Running);
            assert_eq!(table.live_pid(id), Ok(pid));
        }
        assert_eq!(table.live_count(), 2);

        table.reaped(10, 3 << 8).expect("ended");
        table.reaped(11, 9).expect("ended");
        let ended = |status, recorded| Some(ContainerState::Exited { status, recorded });
        assert_eq!(state(&table, "a"), ended(768, true));
        assert_eq!(state(&table, "b"), ended(9, false));
        assert_eq!(table.live_pid("a").expect_err("ended").0, RefusalCode::Ended);

        table.forget("a").expect("forget");
        assert_eq!(table.forget("a").expect_err("unknown").0, RefusalCode::Unknown);
        assert!(table.reaped(10, 0).is_none());
    }

    #[test]
    fn failure_before_exec_is_not_an_exit() {
        let mut table = Table::default();
        insert(&mut table, "told", 10, "", 0);
        insert(&mut table, "silent", 11, "", 0);
        let failure = Failure { step: Step::Exec, index: 0, errno: 2, status: None };
        assert!(table.report("told", Report::Failed(failure)).is_none());
        table.reaped(10, 127 << 8).expect("ended");
        table.reaped(11, 9).expect("ended");
        assert_eq!(state(&table, "told"), Some(ContainerState::Failed(failure)));
        let silent = Failure { step: Step::Init, index: 0, errno: 0, status: Some(9) };
        assert_eq!(state(&table, "silent"), Some(ContainerState::Failed(silent)));
    }

    #[test]
    fn keeps_small_contexts_without_environment_beyond_the_limit() {
        let mut table = Table::default();
        insert(&mut table, "large", 10, "", MAX_CONTEXT_BYTES - 10);
        insert(&mut table, "small", 11, "", 10);
        insert(&mut table, "late", 12, "", 1);
        let state = ContainerState::Launching;
        let container = Container { id: "groups".into(), pid: 13, start_time_ticks: 5, state };
        let context = CommandContext { groups: vec![1; MAX_SMALL_CONTEXT], ..Default::default() };
        table.insert(container, file(""), None, Some(context));

        let stored = |table: &Table, id| {
            table.context(id).map(|context| context.environment.len()).map_err(|(code, _)| code)
        };
        assert_eq!(stored(&table, "small"), Ok(10));
        assert_eq!(stored(&table, "late"), Ok(0));
        assert_eq!(stored(&table, "groups"), Err(RefusalCode::Unknown));

        table.reaped(10, 0).expect("ended");
        assert_eq!(stored(&table, "large"), Err(RefusalCode::Ended));
        insert(&mut table, "next", 14, "", 1);
        assert_eq!(stored(&table, "next"), Ok(1));
    }

    #[test]
    fn keeps_only_the_most_recently_ended_containers() {
        let mut table = Table::default();
        let total = MAX_ENDED + 10;
        for number in 0..total {
            let pid = i32::try_from(number).expect("pid") + 1;
            insert(&mut table, &format!("{number:06}"), pid, "", 0);
            table.reaped(pid, 0).expect("ended");
        }
        assert_eq!(table.containers().count(), MAX_ENDED);
        assert_eq!(table.containers().next().map(|c| c.id.as_str()), Some("000010"));
        assert_eq!(table.live_count(), 0);
    }
}
