//! The implementation of fault points, compiled only with the `armed` feature.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, raise};

use crate::points::POINTS;

const ACTIONS_VAR: &str = "MEZZO_FAULT_POINTS";
const ONCE_VAR: &str = "MEZZO_FAULT_POINTS_ONCE";
const SEEN_VAR: &str = "MEZZO_FAULT_POINTS_SEEN";

static ARMED: AtomicBool = AtomicBool::new(false);
static CONFIG: OnceLock<FaultConfig> = OnceLock::new();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Kill,
    Sleep(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trigger {
    action: Action,
    /// The action runs the n-th time that the fault point is reached, counted from 1. `None` means
    /// every time.
    nth_hit: Option<u32>,
}

#[derive(Debug)]
struct FaultConfig {
    /// The triggers of each point, indexed like [`POINTS`].
    triggers: Vec<Vec<Trigger>>,
    hits: Vec<AtomicU32>,
    once_file: Option<PathBuf>,
    /// File to which the name of each fault point is appended when the point is first reached. The
    /// file is reopened for each write: a forked child closes all inherited descriptors, so a
    /// descriptor that was kept open would be invalid there.
    seen_file: Option<PathBuf>,
}

/// An invalid environment variable.
#[derive(Debug, thiserror::Error)]
pub enum ArmError {
    #[error("could not open {SEEN_VAR}={path:?}: {cause}")]
    SeenFile { path: PathBuf, cause: io::Error },
    #[error("{ACTIONS_VAR}={text:?}: {cause}")]
    Triggers { text: String, cause: TriggerError },
}

/// An invalid part of `MEZZO_FAULT_POINTS`.
#[derive(Debug, thiserror::Error)]
pub enum TriggerError {
    #[error("'{0}' has no '='; use POINT=ACTION or POINT=ACTION@COUNT")]
    Syntax(String),
    #[error("unknown fault point '{0}'")]
    UnknownPoint(String),
    #[error("'{0}': the count must be at least 1")]
    Count(String),
    #[error("invalid fault point setting '{0}': the action must be kill or sleep(MILLISECONDS)")]
    Action(String),
}

/// Reads the environment variables. Call this once at startup.
///
/// # Errors
/// A variable is invalid.
pub fn arm() -> Result<(), ArmError> {
    let text = std::env::var(ACTIONS_VAR).unwrap_or_default();
    let seen_file = std::env::var_os(SEEN_VAR).map(PathBuf::from);
    if text.is_empty() && seen_file.is_none() {
        return Ok(());
    }
    if let Some(path) = &seen_file {
        append(path, "").map_err(|cause| ArmError::SeenFile { path: path.clone(), cause })?;
    }

    let config = FaultConfig {
        triggers: parse(&text).map_err(|cause| ArmError::Triggers { text, cause })?,
        hits: POINTS.iter().map(|_| AtomicU32::new(0)).collect(),
        once_file: std::env::var_os(ONCE_VAR).map(PathBuf::from),
        seen_file,
    };
    if CONFIG.set(config).is_ok() {
        ARMED.store(true, Ordering::Release);
    }
    Ok(())
}

/// Returns the environment variables that configure fault points. Pass them to a child daemon that
/// starts with an empty environment.
pub fn variables() -> impl Iterator<Item = (&'static str, OsString)> {
    [ACTIONS_VAR, ONCE_VAR, SEEN_VAR]
        .into_iter()
        .filter_map(|name| Some((name, std::env::var_os(name)?)))
}

/// Runs the actions of a point. Called by `hit!`.
#[inline]
pub fn reached(point: usize) {
    if ARMED.load(Ordering::Relaxed) {
        run_triggers(point);
    }
}

#[cold]
fn run_triggers(point: usize) {
    let Some(config) = CONFIG.get() else { return };
    let (Some(hits), Some(triggers)) = (config.hits.get(point), config.triggers.get(point)) else {
        return;
    };

    let hit = hits.fetch_add(1, Ordering::Relaxed) + 1;
    if hit == 1
        && let (Some(seen_file), Some(point)) = (&config.seen_file, POINTS.get(point))
    {
        // Ignore a write error. The test that reads this file will miss the point's name and fail.
        let _ = append(seen_file, &format!("{}\n", point.name));
    }

    for trigger in
        triggers.iter().filter(|trigger| trigger.nth_hit.is_none_or(|nth_hit| nth_hit == hit))
    {
        match trigger.action {
            Action::Sleep(duration) => std::thread::sleep(duration),
            Action::Kill => {
                let should_kill = config
                    .once_file
                    .as_ref()
                    .is_none_or(|once_file| std::fs::remove_file(once_file).is_ok());
                if should_kill {
                    // SIGKILL cannot be blocked and ends the whole process.
                    let _ = raise(Signal::SIGKILL);
                }
            }
        }
    }
}

/// Appends a line with a single write, because many processes share the file.
fn append(path: &Path, line: &str) -> io::Result<()> {
    File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())
}

fn parse(text: &str) -> Result<Vec<Vec<Trigger>>, TriggerError> {
    let mut triggers = vec![Vec::new(); POINTS.len()];
    for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, trigger) =
            part.split_once('=').ok_or_else(|| TriggerError::Syntax(part.to_owned()))?;
        let found = POINTS.iter().position(|point| point.name == name);
        let found = found.and_then(|found| triggers.get_mut(found));
        let triggers = found.ok_or_else(|| TriggerError::UnknownPoint(name.to_owned()))?;

        let (action, nth_hit) = match trigger.split_once('@') {
            Some((action, count)) => {
                let count = count.parse().ok().filter(|count| *count > 0);
                (action, Some(count.ok_or_else(|| TriggerError::Count(part.to_owned()))?))
            }
            None => (trigger, None),
        };
        let sleep = action.strip_prefix("sleep(").and_then(|rest| rest.strip_suffix(')'));
        let action = match (action, sleep.map(str::parse)) {
            ("kill", _) => Action::Kill,
            (_, Some(Ok(ms))) => Action::Sleep(Duration::from_millis(ms)),
            _ => return Err(TriggerError::Action(part.to_owned())),
        };
        triggers.push(Trigger { action, nth_hit });
    }
    Ok(triggers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_triggers() {
        let first = POINTS[0].name;
        let second = POINTS[1].name;
        let triggers =
            parse(&format!("{first}=kill@3; {second}=sleep(50);{first}=sleep(1)@1")).unwrap();
        let sleep = |ms| Action::Sleep(Duration::from_millis(ms));
        let expected = [
            Trigger { action: Action::Kill, nth_hit: Some(3) },
            Trigger { action: sleep(1), nth_hit: Some(1) },
        ];
        assert_eq!(triggers[0], expected);
        assert_eq!(triggers[1], [Trigger { action: sleep(50), nth_hit: None }]);
        assert!(triggers[2..].iter().all(Vec::is_empty));

        for wrong in ["x", "x=kill", "=kill"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        for wrong in ["kill@0", "kill@x", "sleep(x)", "sleep", "die", ""] {
            assert!(parse(&format!("{first}={wrong}")).is_err(), "{wrong}");
        }
    }
}
