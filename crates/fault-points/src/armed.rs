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

const ACTIONS: &str = "MEZZO_FAULT_POINTS";
const ONCE: &str = "MEZZO_FAULT_POINTS_ONCE";
const SEEN: &str = "MEZZO_FAULT_POINTS_SEEN";

static ARMED: AtomicBool = AtomicBool::new(false);
static PLAN: OnceLock<FaultConfig> = OnceLock::new();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Kill,
    Sleep(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trigger {
    action: Action,
    /// The action runs the n-th time that the fault point is reached, counted from 1. `None` means every time.
    at: Option<u32>,
}

#[derive(Debug)]
struct FaultConfig {
    /// The triggers of each point, indexed like [`POINTS`].
    triggers: Vec<Vec<Trigger>>,
    passed: Vec<AtomicU32>,
    once: Option<PathBuf>,
    /// File to which the name of each fault point is appended when the point is first reached. The file is reopened for
    /// each write: a forked child closes all inherited descriptors, so a descriptor that was kept open would be invalid
    /// there.
    seen: Option<PathBuf>,
}

/// Reads the environment variables. Call this once at startup.
///
/// # Errors
/// A variable is invalid.
pub fn arm() -> Result<(), String> {
    let text = std::env::var(ACTIONS).unwrap_or_default();
    let seen = std::env::var_os(SEEN).map(PathBuf::from);
    if text.is_empty() && seen.is_none() {
        return Ok(());
    }
    if let Some(path) = &seen {
        append(path, "").map_err(|error| format!("could not open {SEEN}={path:?}: {error}"))?;
    }
    let plan = FaultConfig {
        triggers: parse(&text).map_err(|problem| format!("{ACTIONS}={text:?}: {problem}"))?,
        passed: POINTS.iter().map(|_| AtomicU32::new(0)).collect(),
        once: std::env::var_os(ONCE).map(PathBuf::from),
        seen,
    };
    if PLAN.set(plan).is_ok() {
        ARMED.store(true, Ordering::Release);
    }
    Ok(())
}

/// Returns the environment variables that configure fault points. Pass them to a child daemon that starts with an empty
/// environment.
pub fn variables() -> impl Iterator<Item = (&'static str, OsString)> {
    [ACTIONS, ONCE, SEEN].into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)))
}

/// Runs the actions of a point. Called by `hit!`.
#[inline]
pub fn reached(point: usize) {
    if ARMED.load(Ordering::Relaxed) {
        act(point);
    }
}

#[cold]
fn act(point: usize) {
    let Some(plan) = PLAN.get() else { return };
    let (Some(passed), Some(triggers)) = (plan.passed.get(point), plan.triggers.get(point)) else {
        return;
    };
    let time = passed.fetch_add(1, Ordering::Relaxed) + 1;
    if time == 1
        && let (Some(seen), Some(point)) = (&plan.seen, POINTS.get(point))
    {
        // Ignore a write error. The test that reads this file will miss the point's name and fail.
        let _ = append(seen, &format!("{}\n", point.name));
    }
    for trigger in triggers.iter().filter(|trigger| trigger.at.is_none_or(|at| at == time)) {
        match trigger.action {
            Action::Sleep(time) => std::thread::sleep(time),
            Action::Kill => {
                let chosen =
                    plan.once.as_ref().is_none_or(|once| std::fs::remove_file(once).is_ok());
                if chosen {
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

fn parse(text: &str) -> Result<Vec<Vec<Trigger>>, String> {
    let mut triggers = vec![Vec::new(); POINTS.len()];
    for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, trigger) = part.split_once('=').ok_or_else(|| {
            format!("'{part}' has no '='; use POINT=ACTION or POINT=ACTION@COUNT")
        })?;
        let found = POINTS.iter().position(|point| point.name == name);
        let found = found.and_then(|found| triggers.get_mut(found));
        let triggers = found.ok_or_else(|| format!("unknown fault point '{name}'"))?;
        let (action, at) = match trigger.split_once('@') {
            Some((action, at)) => {
                let at = at.parse().ok().filter(|at| *at > 0);
                (action, Some(at.ok_or_else(|| format!("'{part}': the count must be at least 1"))?))
            }
            None => (trigger, None),
        };
        let sleep = action.strip_prefix("sleep(").and_then(|rest| rest.strip_suffix(')'));
        let action = match (action, sleep.map(str::parse)) {
            ("kill", _) => Action::Kill,
            (_, Some(Ok(ms))) => Action::Sleep(Duration::from_millis(ms)),
            _ => {
                return Err(format!(
                    "invalid fault point setting '{part}': the action must be kill or sleep(MILLISECONDS)"
                ));
            }
        };
        triggers.push(Trigger { action, at });
    }
    Ok(triggers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_triggers() {
        let (first, second) = (POINTS[0].name, POINTS[1].name);
        let triggers =
            parse(&format!("{first}=kill@3; {second}=sleep(50);{first}=sleep(1)@1")).unwrap();
        let sleep = |ms| Action::Sleep(Duration::from_millis(ms));
        let expected = [
            Trigger { action: Action::Kill, at: Some(3) },
            Trigger { action: sleep(1), at: Some(1) },
        ];
        assert_eq!(triggers[0], expected);
        assert_eq!(triggers[1], [Trigger { action: sleep(50), at: None }]);
        assert!(triggers[2..].iter().all(Vec::is_empty));
        for wrong in ["x", "x=kill", "=kill"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        for wrong in ["kill@0", "kill@x", "sleep(x)", "sleep", "die", ""] {
            assert!(parse(&format!("{first}={wrong}")).is_err(), "{wrong}");
        }
    }
}
