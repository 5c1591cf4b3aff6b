//! The number of instances of an autoscaled app. It belongs to the workload's record and not to the
//! definition, so a decision is neither a version nor a deployment, and neither `apply` nor a
//! rollback undoes it.
//!
//! The number stays while a deployment replaces instances or waits for its promotion, and until the
//! release has worked. `apply` starts a stopped app, unless its file has `instances: 0`. A minimum
//! above 0 removes the idle time.
//!
//! A new release wakes a sleeping app, because only a running instance can show that the release
//! works. If it is broken, requests fail until the rollback; with a canary, the old release starts
//! too. A sleeping app reserves nothing.

use std::time::Duration;

use mezzo_apps_model::api::{AutoscaleStatus, ScalingDecision};
use mezzo_apps_model::{App, Autoscale, Timestamp};
use mezzo_types::Now;
use serde::{Deserialize, Serialize};

use super::Workload;
use super::target::Mark;
use crate::autoscaler::{Autoscaler, Decision};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::peerings::Peerings;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::{Config, RequestLoad, Usage};

/// Number of decisions that are stored. Each write of the workload's record repeats them.
const DECISIONS_MAX: usize = 10;
/// Time after which a waking app without a ready instance is down. By default, the routers hold
/// its requests for this long.
const WAKE_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(super) struct Scaling {
    pub count: u32,
    /// Oldest first.
    decisions: Vec<ScalingDecision>,
}

impl Scaling {
    fn set(&mut self, count: u32, reason: &str, round: &Round) {
        if count == self.count {
            return;
        }

        if self.decisions.len() >= DECISIONS_MAX {
            self.decisions.remove(0);
        }
        let reason = reason.to_owned();
        self.decisions.push(ScalingDecision {
            time: round.time(),
            from: self.count,
            to: count,
            reason,
        });
        self.count = count;
    }
}

impl Workload {
    /// Returns the number of instances, if autoscaling chooses it.
    pub fn autoscaled_count(&self) -> Option<u32> {
        self.record.scaling.as_ref().map(|scaling| scaling.count)
    }

    pub fn is_sleeping(&self) -> bool {
        self.autoscaled_count() == Some(0)
    }

    /// Returns whether the first instance after a sleep is starting, and requests still wait for
    /// it.
    pub fn has_just_woken(&self, now: Now) -> bool {
        let latest = self.record.scaling.as_ref().and_then(|scaling| scaling.decisions.last());
        let Some(ScalingDecision { from: 0, time, .. }) = latest else { return false };
        Timestamp::from(now).since(*time) < WAKE_TIME_MAX && self.is_waking_up()
    }

    pub fn can_wake(&self) -> bool {
        !self.record.removed && self.app().may_sleep()
    }

    /// Returns the settings of an app whose load must be measured.
    pub fn awake_autoscale(&self) -> Option<Autoscale> {
        if self.autoscaled_count()? > 0 { self.app().autoscale() } else { None }
    }

    /// Carries the number of instances over to `app`, which is about to take effect.
    pub(super) fn carry_count_over(&mut self, app: &App, is_new: bool, round: &mut Round) {
        self.autoscaler = Autoscaler::default();
        if app.may_sleep() || self.can_wake() {
            round.changed_endpoints.insert(app.id.clone());
        }
        let Some(settings) = app.autoscale() else {
            self.record.scaling = None;
            return;
        };

        let is_starting = is_new || self.app().instances == 0;
        let count = if is_starting { settings.bounded(app.instances) } else { self.desired() };
        let is_release = !self.releases.has_proven(app);
        let launched = self.instances.count(Mark::Member);

        let scaling = self.record.scaling.get_or_insert(Scaling { count, decisions: Vec::new() });
        if count > 0 {
            let reason = format!("the bounds changed to {}-{}", settings.min, settings.max);
            scaling.set(settings.bounded(count), &reason, round);
        } else if is_release || !app.may_sleep() {
            scaling.set(settings.bounded(1), "a deployment needs a running instance", round);
        }
        if (1..scaling.count).contains(&launched) && is_release && !is_starting {
            let reason = "a deployment does not wait for instances that have found no room";
            scaling.set(settings.bounded(launched), reason, round);
        }
    }

    /// Returns the number of instances after a hold. Tasks that the records lack come from later
    /// decisions.
    pub(super) fn count_after_adoption(&self) -> u32 {
        let found = self.instances.count(Mark::Member);
        match self.app().autoscale() {
            Some(settings) if found > self.desired() => settings.bounded(found),
            _ => self.desired(),
        }
    }

    pub fn wake(&mut self, round: &mut Round, cluster: &mut Cluster) {
        self.autoscaler.restart_idle_time();
        if self.is_sleeping() && !self.is_frozen(&round.config, &cluster.engine) {
            self.scale_to(1, "a request arrived", round, &mut cluster.peerings);
        }
    }

    pub fn record_requests(&mut self, now: Now, load: RequestLoad) {
        self.autoscaler.record_requests(now, load);
    }

    pub fn record_usage(&mut self, now: Now, usage: &Usage) {
        let routed = self.instances.iter().filter(|instance| instance.is_routed());
        self.autoscaler.record_usage(now, routed, usage);
    }

    /// Acts on the latest measurements. Returns true if the number of instances has changed.
    pub fn autoscale(&mut self, round: &mut Round, cluster: &mut Cluster) -> bool {
        let Some(settings) = self.awake_autoscale() else { return false };
        if self.reason_to_hold(&round.config, &cluster.engine).is_some() {
            self.autoscaler = Autoscaler::default();
            return false;
        }

        // Sleep would complete a deployment whose instances do not start, or keep a slow app from
        // ever answering.
        if self.watch.is_some() || self.is_waking_up() {
            self.autoscaler.restart_idle_time();
        }

        let current = self.desired();
        let routed = self.routed_count();
        let decision = self.autoscaler.decide(round.now, &settings, current, routed);
        let Some(Decision { count, reason }) = decision else { return false };
        self.scale_to(count, &reason, round, &mut cluster.peerings);
        true
    }

    /// Changes the number of instances, if the app is autoscaled.
    pub(super) fn scale_to(
        &mut self,
        count: u32,
        reason: &str,
        round: &mut Round,
        peerings: &mut Peerings,
    ) {
        let Some(scaling) = &mut self.record.scaling else { return };
        if count == 0 || scaling.count == 0 {
            self.autoscaler = Autoscaler::default();
            round.changed_endpoints.insert(self.record.id.clone());
        }
        scaling.set(count, reason, round);
        self.update_target(round, peerings);
        self.save(&mut round.store);
    }

    fn reason_to_hold(&self, config: &Config, engine: &InstanceEngine) -> Option<&'static str> {
        let is_uninformed = !engine.is_subscribed() || self.instances.counts().unconfirmed > 0;
        let conditions = &self.releases.conditions;
        // A release that waits for other apps has no instances, so the load is the stable
        // release's.
        let has_begun = conditions.after.is_empty() || self.releases.stable().is_none();
        let is_deploying = has_begun && (self.watch.is_some() || !conditions.is_empty());
        let reasons = [
            (self.is_frozen(config, engine), "while launches are off"),
            (is_deploying && self.replaces_instances(), "during the deployment"),
            // Sleep would hide the failure.
            (
                (has_begun && !self.releases.is_proven()) || self.gave_up(),
                "until this version works",
            ),
            (is_uninformed, "until the master has reported all instances"),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Returns whether no instance is ready yet, and a first attempt to start an instance is under
    /// way.
    fn is_waking_up(&self) -> bool {
        let mut starting = self
            .instances()
            .filter(|instance| matches!(instance.phase(), Phase::Staging | Phase::NotReady));
        self.routed_count() == 0 && starting.any(|instance| instance.task.incarnation == 1)
    }

    fn replaces_instances(&self) -> bool {
        !self.releases.is_proven() || self.instances.count(Mark::Stale) > 0
    }

    /// Returns whether an autoscaled app runs within its bounds. A deployment does not wait for
    /// further instances, which an overloaded app may never have all at once.
    pub(super) fn is_within_bounds(&self) -> bool {
        let Some(settings) = self.awake_autoscale() else { return false };
        let counts = self.instances.counts();
        !self.replaces_instances()
            && counts.unconfirmed == 0
            && counts.tasks <= self.desired()
            && self.instances.count(Mark::Done) >= settings.bounded(1)
    }

    fn routed_count(&self) -> u32 {
        self.instances().filter(|instance| instance.is_routed()).count() as u32
    }

    pub fn autoscale_status(
        &self,
        now: Now,
        config: &Config,
        engine: &InstanceEngine,
    ) -> Option<AutoscaleStatus> {
        let settings = self.app().mezzo.autoscale?;
        let Some(Scaling { count, decisions }) = &self.record.scaling else {
            let summary = format!("stopped; resume with `mezzo app scale {} 1`", self.id());
            return Some(AutoscaleStatus { summary, decisions: Vec::new() });
        };
        let summary = match self.reason_to_hold(config, engine) {
            Some(reason) => format!("keeps the number of instances {reason}"),
            None if *count == 0 => "the next routed request wakes the app".to_owned(),
            None => self.autoscaler.describe(now, &settings, *count, self.routed_count()),
        };
        Some(AutoscaleStatus { summary, decisions: decisions.clone() })
    }
}
