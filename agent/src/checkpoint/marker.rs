//! Records which agent owns a runtime directory.
//!
//! Containers outlive their agent. An agent without records considers itself new and kills the
//! containers it finds, which is disastrous if the disk with the records is merely not mounted. So
//! the agent id is also stored in the runtime directory, which lasts until reboot like the
//! containers, and both ids must match.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const NAME: &str = "agent-id";

/// The records and the runtime directory belong to different agents.
#[derive(Debug, thiserror::Error)]
#[error(
    "{path} says that agent '{agent_id}' runs from this runtime directory, but the checkpoints \
     in {work_dir} are {missing_or_foreign}. Mount the disk with the records of that \
     agent or correct --work-dir. To \
     run a second agent, use another --runtime-dir and --cgroups-root. To abandon agent \
     '{agent_id}' with its volumes, and kill its tasks, remove {path}"
)]
pub struct MarkerError {
    path: PathBuf,
    agent_id: String,
    work_dir: PathBuf,
    missing_or_foreign: String,
}

/// Checks that this agent may use `runtime_dir`. `id` is the agent id from the records, if any.
pub(crate) fn check(
    runtime_dir: &Path,
    work_dir: &Path,
    id: Option<&str>,
) -> Result<(), MarkerError> {
    let path = runtime_dir.join(NAME);
    let expected = fs::read_to_string(&path).unwrap_or_default().trim().to_owned();
    if expected.is_empty() || id == Some(expected.as_str()) {
        return Ok(());
    }
    let missing_or_foreign = match id {
        Some(id) => format!("those of agent '{id}'"),
        None => "missing".to_owned(),
    };
    Err(MarkerError { path, agent_id: expected, work_dir: work_dir.to_owned(), missing_or_foreign })
}

/// Records `id` as the owner of `runtime_dir`.
pub(crate) fn set(runtime_dir: &Path, id: &str) {
    let path = runtime_dir.join(NAME);
    if fs::read_to_string(&path).is_ok_and(|stored| stored.trim() == id) {
        return;
    }
    if let Err(error) = fs::write(&path, format!("{id}\n")) {
        tracing::warn!(path = %path.display(), %error, "could not write the agent id file");
    }
}

/// Removes the file that records which agent owns `runtime_dir`.
pub(crate) fn clear(runtime_dir: &Path) {
    let path = runtime_dir.join(NAME);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(path = %path.display(), %error, "could not remove the agent id file");
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_runtime_directory_of_another_agent() {
        let runtime = tempfile::tempdir().expect("a directory");
        let check = |id| check(runtime.path(), Path::new("/w"), id);
        check(None).expect("a first start");
        set(runtime.path(), "c-S1");
        check(Some("c-S1")).expect("the same id should be accepted");
        let text = check(None).expect_err("vanished").to_string();
        assert!(text.contains("agent 'c-S1' runs") && text.contains("are missing"), "{text}");
        let text = check(Some("c-S2")).expect_err("a different id should fail").to_string();
        assert!(text.contains("those of agent 'c-S2'"), "{text}");
        clear(runtime.path());
        check(None).expect("the previous agent has left the cluster");
    }
}
