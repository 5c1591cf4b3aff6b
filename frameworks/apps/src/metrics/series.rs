//! The series of single apps, jobs, routes and routers. Each scrape derives them from the leader's
//! state, so a series vanishes with its subject.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_access::Caller;
use mezzo_apps_core::Scheduler;
use mezzo_apps_model::api::RunState;
use mezzo_apps_model::built::ImageReport;
use mezzo_apps_model::masters_backup::MastersBackup;
use mezzo_apps_model::{App, PathId};
use mezzo_health::backups::State as BackupState;
use mezzo_journal::{Entry, Journal, Kind, SubjectKind, time_of};
use mezzo_router_protocol::{LATENCY_BOUNDS_MS, Report};
use mezzo_telemetry::{Families, Labels};
use mezzo_types::Now;
use tokio::time::Instant;

use crate::api::Permissions;
use crate::routers::{Routers, Totals};

/// The label with the id of an app or job. Prometheus uses the label `job` itself.
const APP: &str = "app";
const PROJECT: &str = "project";
/// The label with the id of the project or app that owns a set of volumes.
const OWNER: &str = "owner";
/// The label with the top-level role that owns built images.
const IMAGE_ROLE: &str = "image_role";

/// Time for which a failed release is exported after its end. An automatic rollback often ends the
/// problem between two scrapes.
const FAILED_RELEASE_SECONDS: i64 = 15 * 60;

pub(crate) fn collect(core: &Scheduler, now: Now, routers: &Routers) -> Families {
    let mut families = Families::default();
    for app in core.catalog().apps(&PathId::root()) {
        add_app(&mut families, core, now, app);
        for (route, totals) in routers.read(|fleet| fleet.counters.totals(&app.id)) {
            add_route(&mut families, &labels_of(app, Some(("route", &route.to_string()))), &totals);
        }
    }

    add_volumes(&mut families, core);
    add_backups(&mut families, core, now);
    add_problems(&mut families, core.journal(), now);
    add_routers(&mut families, &routers.read(|fleet| fleet.routers(Instant::now())));
    families
}

/// Returns whether `caller` may view the app, the project or the images that `labels` name, if any.
pub(crate) fn may_view(caller: &Caller, labels: &Labels) -> bool {
    let allows = |label, may_view: fn(&Caller, &PathId) -> bool| {
        labels.get(label).is_none_or(|id| id.parse().is_ok_and(|id| may_view(caller, &id)))
    };
    allows(APP, |caller, id| caller.may_view(id))
        && allows(PROJECT, |caller, id| caller.may_view_group(id))
        && allows(OWNER, |caller, id| caller.may_view(id) || caller.may_view_group(id))
        && labels.get(IMAGE_ROLE).is_none_or(|role| caller.may_view_images(role))
}

fn labels_of(app: &App, extra: Option<(&'static str, &str)>) -> Labels {
    Labels::new([(APP, app.id.as_str()), ("role", &app.role)].into_iter().chain(extra))
}

pub(crate) fn add_masters_backup(families: &mut Families, backup: &MastersBackup, now: Now) {
    let labels = &Labels::default();
    families.gauge("marathon_masters_backup_overdue", labels, backup.is_overdue(now.into()).into());
    if let Some(time) = backup.last_success {
        let seconds = time.unix_ms() as f64 / 1e3;
        families.gauge("marathon_masters_backup_success_timestamp_seconds", labels, seconds);
    }
}

pub(crate) fn add_images(families: &mut Families, report: &ImageReport) {
    // An app may have several lost images.
    let mut apps = BTreeSet::new();
    for lost in &report.lost {
        apps.extend(lost.apps.iter().map(|app| (app.as_str(), lost.image.role())));
    }
    for (app, role) in apps {
        families.gauge("marathon_app_image_lost", &Labels::new([(APP, app), ("role", role)]), 1.0);
    }

    for usage in &report.usages {
        let labels = &Labels::new([(IMAGE_ROLE, usage.role.as_str())]);
        families.gauge("marathon_image_bytes", labels, usage.bytes as f64);
        families.gauge("marathon_image_limit_bytes", labels, usage.bytes_max as f64);
    }
    families.gauge("marathon_images_degraded", &Labels::default(), report.degraded.len() as f64);
}

fn add_app(families: &mut Families, core: &Scheduler, now: Now, app: &App) {
    let id = &app.id;
    let labels = &labels_of(app, None);
    families.counter("marathon_app_task_failures", labels, core.failure_total(id) as f64);
    if app.mezzo.job.is_some() {
        return add_runs(families, labels, core, id);
    }

    families.gauge("marathon_app_instances_desired", labels, core.target(app).into());
    families.gauge("marathon_app_instances_ready", labels, core.ready_count(id) as f64);
    families.gauge("marathon_app_down", labels, core.is_down(now, app).into());

    let instances = core.instances(id).chain(core.reservations(id));
    for volume in instances.flat_map(|instance| &instance.volumes) {
        families.gauge("marathon_app_volume", &labels_of(app, Some(("volume", volume))), 1.0);
    }
}

fn add_volumes(families: &mut Families, core: &Scheduler) {
    for volume in core.volumes(&PathId::root()) {
        let Some(max_size_mb) = volume.max_size_mb else { continue };
        let labels = &Labels::new([
            (PROJECT, volume.app.as_str()),
            ("role", &volume.role),
            ("volume", &volume.id),
        ]);

        // A volume without users cannot fill up.
        let is_mounted = !volume.users.is_empty();
        let capacity = if is_mounted { max_size_mb * f64::from(1 << 20) } else { f64::INFINITY };
        let is_refused = is_mounted && volume.growth_refusal.is_some();
        families.gauge("marathon_volume_capacity_bytes", labels, capacity);
        families.gauge("marathon_volume_growth_refused", labels, is_refused.into());
    }
}

fn add_backups(families: &mut Families, core: &Scheduler, now: Now) {
    for backups in core.set_backups(now, &PathId::root()) {
        let set = &backups.set;
        let volumes = set.volumes.join(",");
        let labels = &Labels::new([
            (OWNER, set.owner.as_str()),
            ("role", set.role.as_str()),
            ("volumes", volumes.as_str()),
        ]);

        let is_failing = BackupState::of(&backups).is_failing();
        families.gauge("marathon_backup_scheduled", labels, backups.policy.is_some().into());
        families.gauge("marathon_backup_failing", labels, is_failing.into());
        if let Some(backup) = &backups.last_backup {
            let seconds = backup.time.unix_ms() as f64 / 1e3;
            families.gauge("marathon_backup_success_timestamp_seconds", labels, seconds);
        }
    }
}

fn add_runs(families: &mut Families, labels: &Labels, core: &Scheduler, job: &PathId) {
    let last_result = core.runs(job).iter().rev().find_map(|run| match run.state {
        RunState::Succeeded => Some(1.0),
        RunState::Failed => Some(0.0),
        RunState::Active | RunState::Stopped => None,
    });
    if let Some(result) = last_result {
        families.gauge("marathon_job_last_run_succeeded", labels, result);
    }

    if let Some(time) = core.last_success(job) {
        let seconds = time.unix_ms() as f64 / 1e3;
        families.gauge("marathon_job_success_timestamp_seconds", labels, seconds);
    }
}

fn add_route(families: &mut Families, labels: &Labels, Totals { traffic, latencies }: &Totals) {
    families.counter("marathon_route_requests", labels, traffic.requests as f64);
    families.counter("marathon_route_errors", labels, traffic.errors as f64);

    // A histogram has many series, which idle routes and TCP routes do not need.
    if latencies.iter().any(|count| *count > 0) {
        let bounds = LATENCY_BOUNDS_MS.map(|ms| f64::from(ms) / 1e3);
        let buckets = bounds.into_iter().chain([f64::INFINITY]).zip(*latencies).collect();
        let sum = traffic.latency_micros as f64 / 1e6;
        families.histogram("marathon_route_latency_seconds", labels, sum, buckets);
    }
}

fn add_problems(families: &mut Families, journal: &Journal, now: Now) {
    let mut occurrences = BTreeMap::<_, u64>::new();
    for entry in journal.after(0).filter(|entry| is_exported(entry, now)) {
        let subject = &entry.subject;
        // The service scheduler exports the problems of services itself.
        if !matches!(subject.kind, SubjectKind::App | SubjectKind::Job) {
            continue;
        }
        let kind = match entry.kind {
            Kind::CrashLoop => "crash_loop",
            Kind::ReleaseFailed => "release_failed",
            Kind::JobFailed => "job_failed",
            Kind::JobMissed => "job_missed",
            _ => continue,
        };

        let role = subject.role.as_deref().unwrap_or_default();
        let labels = [(APP, &*subject.name), ("role", role), ("kind", kind)];
        *occurrences.entry(labels).or_default() += entry.count;
    }

    for (labels, count) in occurrences {
        families.gauge("marathon_problem", &Labels::new(labels), count as f64);
    }
}

fn is_exported(entry: &Entry, now: Now) -> bool {
    let Some(end) = entry.end_time() else { return entry.is_open() };
    let age = time_of(now).duration_since(end);
    entry.kind == Kind::ReleaseFailed && (0..FAILED_RELEASE_SECONDS).contains(&age.as_secs())
}

fn add_routers(families: &mut Families, routers: &[(Report, bool)]) {
    // Routers on one machine share a name.
    let mut live_reports = BTreeMap::<&str, Vec<&Report>>::new();
    for (report, is_live) in routers {
        let reports = live_reports.entry(&report.router.name).or_default();
        if *is_live {
            reports.push(report);
        }
    }

    for (name, reports) in live_reports {
        let labels = &Labels::new([("router", name)]);
        let overloads = reports.iter().flat_map(|report| &report.overloads).count();
        let broken_paths = reports.iter().flat_map(|report| &report.broken_paths).count();
        families.gauge("marathon_router_connected", labels, (!reports.is_empty()).into());
        families.gauge("marathon_router_overloads", labels, overloads as f64);
        families.gauge("marathon_router_broken_paths", labels, broken_paths as f64);
    }
}
