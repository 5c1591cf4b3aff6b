//! The table of all points.

/// A named step of a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Point {
    /// The name, in the form `process.component.step`. In code that several daemons share, the name
    /// starts with the component instead, as in `raft.persisting`.
    pub name: &'static str,
    /// Description of the moment at which the point is reached.
    pub when: &'static str,
}

const fn point(name: &'static str, when: &'static str) -> Point {
    Point { name, when }
}

/// All fault points, grouped by daemon and listed in the order of the daemon's lifecycle.
pub const POINTS: &[Point] = &[
    // The master: start.
    point("master.start.recovered", "the registry has been read and the log replayed"),
    point("master.start.founded", "the id of a new cluster is in the replicated log"),
    point("master.start.bound", "the port is bound but not served yet"),
    point("master.start.leading", "the master is about to announce that it is ready"),
    // The master: one iteration of its main loop.
    point("master.input.taken", "the main loop has taken an input from its queue"),
    point("master.input.handled", "the core has handled an input; its effects have not run yet"),
    point(
        "master.log.appending",
        "a batch of commands is about to be appended to the replicated log",
    ),
    point("master.log.appended", "the commands are submitted to Raft, but not yet committed"),
    point("master.log.committed", "an entry is committed, not yet applied to the registry"),
    point(
        "master.registry.applied",
        "a log entry is applied to the registry; messages that wait for it are not sent yet",
    ),
    point("master.outbox.released", "messages that waited for a log entry are about to be sent"),
    point("master.event.sending", "an event is about to go to a framework"),
    point("master.agent.sending", "a message is about to go to an agent"),
    point("master.answer.sending", "a call is about to be answered"),
    point("master.resize.recording", "a resize is accepted, but not in the replicated log"),
    point(
        "master.resize.ending",
        "the agent's answer to a resize has arrived, but is not in the replicated log",
    ),
    // The replicated log and the store, in master and agent.
    point("raft.persisting", "new log entries are about to be written to this master's disk"),
    point("raft.persisted", "the entries are on this master's disk; Raft has not been told so yet"),
    point("agent.records.writing", "a batch of the agent's records is about to be written"),
    point(
        "agent.records.written",
        "the records are written; effects that wait for this write have not run yet",
    ),
    point("agent.records.synced", "records that must be durable are on disk"),
    point(
        "store.logged",
        "a batch is in the write-ahead log; the code that wrote it is not notified yet",
    ),
    point("store.syncing", "the write-ahead log is about to be synced to disk"),
    point(
        "store.synced",
        "the write-ahead log is on disk; code that waits for the sync is not notified yet",
    ),
    // The agent: start.
    point("agent.start.records_read", "the agent has read its checkpointed records"),
    point(
        "agent.start.launcher_connected",
        "the agent is connected to an existing or new launcher",
    ),
    point("agent.start.containers_listed", "the launcher's containers and the cgroups are listed"),
    point(
        "agent.start.recovered",
        "the agent has decided what to do with each container, but has not done it yet",
    ),
    point("agent.start.serving", "the agent is about to announce that it is ready"),
    // The agent: its link to the master.
    point("agent.link.up", "the stream to a master is established"),
    point("agent.master.received", "a message from the master has arrived"),
    point("agent.master.handled", "the core has handled the message; no effect has run"),
    point("agent.master.sending", "a message is about to go to the master"),
    point("agent.registered", "the master has admitted the agent"),
    // The agent: a task's launch.
    point("agent.launch.recorded", "the launch is checkpointed; nothing is created yet"),
    point("agent.launch.sandboxed", "the sandbox is created"),
    point("agent.view.file_copied", "one entry of an image is in its volume"),
    point("agent.view.file_delivered", "one file of a delivery is in its volume"),
    point("agent.launch.fetched", "the task's URIs are fetched"),
    point("agent.launch.grouped", "the cgroups are created, without limits"),
    point("agent.launch.limited", "the cgroup limits are set"),
    point(
        "agent.launch.admitted",
        "eBPF accounts for the container, and controls its ports and devices",
    ),
    point("agent.launch.exit_file", "the file for the container's exit status is created"),
    point("agent.launch.asking", "the launch request is about to be sent to the launcher"),
    point("agent.launch.asked", "the launch request has been sent to the launcher"),
    point("agent.launch.started", "the launcher has reported that the command runs"),
    // The agent: a task's resize.
    point("agent.resize.recorded", "the resize is checkpointed; the cgroups are unchanged"),
    point("agent.resize.shrunk", "a lower memory limit is set; the other limits are unchanged"),
    point("agent.resize.applied", "the cgroups have the new size; the result is not checkpointed"),
    // The agent: a task's end.
    point("agent.signal.sending", "a signal is about to go to a task"),
    point(
        "agent.exit.observed",
        "the agent has learned of a container's exit, but not checkpointed it yet",
    ),
    point("agent.destroy.ordered", "a container is about to be destroyed"),
    point("agent.destroy.killed", "the container's processes are gone; its cgroups remain"),
    point("agent.destroy.removed", "the container's cgroups are gone; its record remains"),
    point("agent.destroy.accounted", "the container is removed from eBPF accounting"),
    point(
        "agent.forget.exit_file",
        "the container's record is deleted; its exit status file is about to be removed",
    ),
    point(
        "agent.forget.launcher",
        "the agent is about to tell the launcher to drop the container from its list",
    ),
    // The agent: nested and standalone containers.
    point(
        "agent.nested.recorded",
        "a nested or standalone container has its record; nothing is created yet",
    ),
    point("agent.nested.started", "its command runs; the process is not in the record yet"),
    point(
        "agent.nested.ending",
        "the cause of its end is in the record; the container is not destroyed yet",
    ),
    point("agent.nested.destroyed", "the container is destroyed; the record does not say so yet"),
    point("agent.nested.removed", "its record is deleted; the sandbox remains"),
    // The agent: lending.
    point("agent.revocable.throttled", "the revocable containers are throttled"),
    point("agent.revocable.boosted", "the revocable containers have a normal priority for a kill"),
    // The launcher.
    point(
        "launcher.start.locked",
        "the launcher holds the lock that keeps a second launcher off its socket",
    ),
    point("launcher.start.listening", "the launcher listens on its socket"),
    point("launcher.accept", "a connection has been accepted"),
    point("launcher.request.received", "a request has been read"),
    point("launcher.launch.forking", "a child is about to be forked"),
    point(
        "launcher.zygote.made",
        "the zygote has forked a child that the launcher does not know about yet",
    ),
    point(
        "launcher.launch.forked",
        "the child exists but is not yet in the launcher's list of containers",
    ),
    point("launcher.launch.booked", "the child is in that list; the agent has not been told yet"),
    point("launcher.start.reported", "the task's command runs; the agent has not been told yet"),
    point("launcher.exit.reaped", "a child is reaped; the agent has not been told yet"),
    point("launcher.exit.told", "the child's exit has been reported to the agent"),
];

/// Returns the index of a name in [`POINTS`]. In a `const`, an unknown name is a compile error.
///
/// # Panics
/// The name is unknown.
pub const fn index(name: &str) -> usize {
    let mut position = 0;
    while position < POINTS.len() {
        if bytes_equal(POINTS[position].name.as_bytes(), name.as_bytes()) {
            return position;
        }
        position += 1;
    }
    panic!("there is no such fault point: add it to the table in crates/fault-points")
}

const fn bytes_equal(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let mut position = 0;
    while position < left.len() {
        if left[position] != right[position] {
            return false;
        }
        position += 1;
    }
    true
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_indexed() {
        let names: BTreeSet<&str> = POINTS.iter().map(|point| point.name).collect();
        assert_eq!(names.len(), POINTS.len());
        for (position, point) in POINTS.iter().enumerate() {
            assert_eq!(index(point.name), position);
            let process = point.name.split('.').next().unwrap();
            assert!(
                ["master", "agent", "launcher", "raft", "store"].contains(&process),
                "{process}"
            );
            assert!(!point.when.is_empty());
        }
    }
}
