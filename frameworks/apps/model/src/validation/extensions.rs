//! Rules for the key `mezzo`.

use croner::Cron;
use jiff::tz::TimeZoneDatabase;
use mezzo_toolkit::next_cron_time;
use mezzo_types::PAUSE_MAX;

use super::{INSTANCES_MAX, in_range, text};
use crate::{App, BackupPolicy, Invalid, Job, Schedule};

/// Maximum length of a cron expression, which is parsed again for each run.
const CRON_BYTES_MAX: usize = 512;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    errors.within("/mezzo", |errors| {
        deployment(app, errors);
        conflicts(app, errors);
        if let Some(line) = app.mezzo.pre_stop_command() {
            text(errors, "/preStop/command", line);
        }
        if let Some(policy) = &app.mezzo.backup {
            errors.within("/backup", |errors| backup(policy, errors));
        }
        if let Some(settings) = &app.mezzo.job {
            errors.within("/job", |errors| job(settings, errors));
        }
    });
}

fn deployment(app: &App, errors: &mut Invalid) {
    let mezzo = &app.mezzo;
    in_range(errors, "/canary", mezzo.canary.unwrap_or(0), 0.0..=INSTANCES_MAX);

    let is_resizable = !app.is_resident() && !app.is_pod() && mezzo.job.is_none();
    errors.require(
        is_resizable || mezzo.resize_in_place != Some(true),
        "/resizeInPlace",
        "is not supported for jobs, pods or persistent volumes",
    );

    errors.require(mezzo.max_failures != Some(0), "/maxFailures", "must be at least 1");
    let healthy_time = mezzo.min_healthy_time.unwrap_or_default();
    in_range(errors, "/minHealthyTime", healthy_time.0.as_secs_f64(), 0.0..=86_400.0);
    let is_reachable = mezzo.progress_deadline.is_none_or(|deadline| deadline > healthy_time);
    errors.require(
        is_reachable,
        "/progressDeadline",
        "must be longer than minHealthyTime, and not 0",
    );
}

fn conflicts(app: &App, errors: &mut Invalid) {
    let mezzo = &app.mezzo;
    if mezzo.spare == Some(true)
        && let Err(reason) = app.check_spares()
    {
        errors.add("/spare", format!("cannot be true, because {reason}"));
    }

    let settings = [
        (mezzo.canary.is_some_and(|count| count > 0), "canary"),
        (mezzo.instances.is_some(), "instances"),
        (mezzo.job.is_some(), "job"),
    ];
    let mut used = settings.into_iter().filter_map(|(is_used, name)| is_used.then_some(name));
    let Some(first) = used.next() else { return };

    let other = match used.next() {
        Some(second) => second,
        None if app.is_resident() => "persistent volumes",
        None if app.is_single_instance() => "the label MARATHON_SINGLE_INSTANCE_APP",
        None if mezzo.job.is_some() && !mezzo.routes.is_empty() => "routes",
        None => return,
    };
    errors.add(format!("/{first}"), format!("cannot be combined with {other}"));
}

fn job(job: &Job, errors: &mut Invalid) {
    if job.gang.is_none() {
        in_range(errors, "/completions", job.completions, 1.0..=INSTANCES_MAX);
        in_range(errors, "/parallelism", job.parallelism, 1.0..=INSTANCES_MAX);
    }

    if let Some(Schedule { cron, time_zone, suspended, .. }) = &job.schedule {
        errors.within("/schedule", |errors| schedule(cron, time_zone, *suspended, errors));
    }
}

fn backup(policy: &BackupPolicy, errors: &mut Invalid) {
    schedule(&policy.cron, &policy.time_zone, false, errors);
    in_range(errors, "/maxPause", policy.max_pause.0.as_secs_f64(), 1.0..=PAUSE_MAX.as_secs_f64());
}

fn schedule(cron: &str, time_zone: &str, is_suspended: bool, errors: &mut Invalid) {
    // All copies of the scheduler agree on the built-in database.
    if TimeZoneDatabase::bundled().get(time_zone).is_err() {
        errors.add(
            "/timeZone",
            format!("'{time_zone}' is unknown; use a name such as UTC or Europe/Berlin"),
        );
    } else if cron.len() > CRON_BYTES_MAX || !cron.is_ascii() {
        errors.add("/cron", format!("may have at most {CRON_BYTES_MAX} ASCII characters"));
    } else if let Err(error) = cron.parse::<Cron>() {
        errors.add("/cron", format!("'{cron}' is not a schedule such as '30 2 * * *': {error}"));
    } else if !is_suspended && next_cron_time(cron, time_zone, 0).is_none() {
        errors.add("/cron", format!("'{cron}' matches no date"));
    }
}
