//! `journal-is-true`: in a cluster at rest, the journal's open problems are the real problems.

use std::collections::BTreeMap;

use mezzo_apps_core::Scheduler;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{DeploymentState, Progress, RunState};
use mezzo_journal::{Entry, Kind};
use mezzo_types::Now;

use super::scheduler::now;
use super::{CHECK_INTERVAL_NS, wait};
use crate::world::{MS, World};

/// Time that exceeds the longest grace and the longest recovery of an outage.
const TIMEOUT_NS: u64 = 320_000 * MS;

/// Runs until the journal agrees with the apps. An app may still start or fail meanwhile, so the
/// time of each subject counts from its first mismatch.
pub(super) fn check(world: &mut World) {
    let mut deadlines_ns = BTreeMap::new();
    while world.monitor.failure().is_none()
        && let Some(core) = world.app_scheduler()
        && let found = mismatches(core, now(world.now_ns))
        && !found.is_empty()
    {
        for (subject, detail) in found {
            if world.now_ns >= *deadlines_ns.entry(subject).or_insert(world.now_ns + TIMEOUT_NS) {
                world.monitor.fail("journal-is-true", detail);
            }
        }
        wait(world, CHECK_INTERVAL_NS);
    }
}

/// Describes the mismatches by the names of their subjects.
fn mismatches(core: &Scheduler, now: Now) -> BTreeMap<String, String> {
    let open = Vec::from_iter(core.journal().open_problems());
    let outdated = open
        .iter()
        .filter(|entry| !is_real(entry, core, now))
        .map(|entry| (entry.subject.name.clone(), format!("a problem has not ended: {entry:?}")));

    let is_reported = |id: &PathId| open.iter().any(|entry| entry.subject.name == id.as_str());
    let is_waiting = |id: &PathId| {
        core.deployment_of(id).is_some()
            || state_of(id, core, now) == DeploymentState::Paused
            || awaits_first_start(id, core, now)
    };
    let down = core.catalog().apps(&PathId::root()).filter(|app| core.is_down(now, app));
    let unreported = down.filter(|app| !is_reported(&app.id) && !is_waiting(&app.id)).map(|app| {
        let explanation = core.explain(now, &app.id, |_| true);
        (app.id.to_string(), format!("{} is down without a problem: {explanation:?}", app.id))
    });

    outdated.chain(unreported).collect()
}

/// Returns whether a new app waits for its dependency, which outlasts a cancelled deployment.
fn awaits_first_start(id: &PathId, core: &Scheduler, now: Now) -> bool {
    let explanation = core.explain(now, id, |_| true);
    core.catalog().versions(id).count() == 1
        && explanation.is_some_and(|found| found.summary.starts_with("the deployment waits for"))
}

fn is_real(entry: &Entry, core: &Scheduler, now: Now) -> bool {
    let id: PathId = entry.subject.name.parse().expect("the subject should be an app or a job");
    if core.is_held(&id) {
        return true;
    }
    let Some(app) = core.catalog().app(&id) else { return false };

    match entry.kind {
        Kind::Down => core.is_down(now, app),
        Kind::CrashLoop => core.needs_attention(&id),
        Kind::ReleaseFailed => state_of(&id, core, now) != DeploymentState::Succeeded,
        _ => core.runs(&id).iter().filter(|run| run.state == RunState::Succeeded).all(|run| {
            run.ended_at.is_some_and(|end| end.unix_ms() <= entry.last_time.as_millisecond())
        }),
    }
}

fn state_of(id: &PathId, core: &Scheduler, now: Now) -> DeploymentState {
    let release = core.catalog().app(id).map(|app| app.config_version());
    let query = Progress { releases: [(id.clone(), release)].into(), ..Progress::default() };
    core.progress(now, &query, &|_| true).state
}
