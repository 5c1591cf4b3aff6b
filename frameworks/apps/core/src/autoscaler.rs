//! The policy that turns an app's load into a number of instances.
//!
//! Each measurement gives a *proposal*, and the app has as many instances as its highest recent
//! proposal. The number therefore rises at once, falls slowly, and ignores short dips. Missing data
//! proposes the current number.

mod load;
mod usage;

use std::collections::VecDeque;
use std::time::Duration;

use mezzo_apps_model::{Autoscale, LoadMetric};
use mezzo_types::Now;

use self::load::Load;
use self::usage::Meters;
pub use self::usage::{TaskUsage, Usage};
use crate::Instance;

/// Time after which a measurement counts as missing.
const AGE_MAX: Duration = Duration::from_secs(15);
/// Number of measurements over which the concurrency is averaged, so that one slow second starts
/// few instances.
const CONCURRENCY_SAMPLES: usize = 3;

/// The routers' view of an app.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RequestLoad {
    /// Mean number of open requests over all routers, including the requests that wait for an
    /// instance.
    pub concurrency: f64,
    /// Time since a request was last open.
    pub idle_for: Duration,
    /// False if a router may have requests that it has not reported.
    pub is_complete: bool,
}

/// A new number of instances.
pub(crate) struct Decision {
    pub count: u32,
    pub reason: String,
}

/// The recent measurements of one app. A new leader starts without measurements, and so waits the
/// full times.
#[derive(Default)]
pub(crate) struct Autoscaler {
    meters: Meters,
    concurrency: VecDeque<f64>,
    has_all_routers: bool,
    /// Monotonic time from which the app is known to be idle.
    idle_since_ns: Option<u64>,
    /// The idle time at the last measurement. The time since then proves nothing.
    idle_for: Duration,
    /// The proposals that exceed all later proposals, with their monotonic times, oldest first.
    proposals: VecDeque<(u64, u32)>,
}

impl Autoscaler {
    pub fn record_usage<'a>(
        &mut self,
        now: Now,
        routed: impl Iterator<Item = &'a Instance>,
        usage: &Usage,
    ) {
        self.meters = self.meters.next(now, routed, usage);
    }

    pub fn record_requests(&mut self, now: Now, load: RequestLoad) {
        if self.concurrency.len() == CONCURRENCY_SAMPLES {
            self.concurrency.pop_front();
        }
        self.concurrency.push_back(load.concurrency);
        self.has_all_routers = load.is_complete;
        if !load.is_complete {
            return self.restart_idle_time();
        }
        let observed = now.since(*self.idle_since_ns.get_or_insert(now.mono_ns));
        self.idle_for = load.idle_for.min(observed);
    }

    pub fn restart_idle_time(&mut self) {
        self.idle_since_ns = None;
        self.idle_for = Duration::ZERO;
    }

    /// Returns a decision if the app should not keep `count` instances, of which `routed` receive
    /// requests.
    pub fn decide(
        &mut self,
        now: Now,
        settings: &Autoscale,
        count: u32,
        routed: u32,
    ) -> Option<Decision> {
        if let Some(time) = settings.idle_time().filter(|time| self.idle_for >= *time) {
            let reason = format!("no request for {} s", time.as_secs_f64());
            return Some(Decision { count: 0, reason });
        }
        let load = self.loads(now, settings, routed).max_by_key(|load| load.proposal(count))?;
        if self.proposals.back().is_none_or(|(time_ns, _)| now.since(*time_ns) > AGE_MAX) {
            self.propose(now, count);
        }
        self.propose(now, settings.bounded(load.proposal(count)));

        let delay = settings.scale_down_delay();
        self.proposals.retain(|(time_ns, _)| now.since(*time_ns) <= delay);
        let (_, highest) = *self.proposals.front()?;
        if highest == count {
            return None;
        }
        let mut reason = load.to_string();
        if highest < count {
            reason += &format!("; no more instances were needed for {} s", delay.as_secs_f64());
        }
        Some(Decision { count: highest, reason })
    }

    fn propose(&mut self, now: Now, count: u32) {
        self.proposals.retain(|(_, earlier)| *earlier > count);
        self.proposals.push_back((now.mono_ns, count));
    }

    /// Describes the latest measurements.
    pub fn describe(&self, now: Now, settings: &Autoscale, count: u32, routed: u32) -> String {
        let loads = Vec::from_iter(self.loads(now, settings, routed));
        let mut phrases = Vec::from_iter(loads.iter().map(Load::to_string));

        let proposal = loads.iter().map(|load| load.proposal(count)).max().unwrap_or(count);
        if proposal > settings.max {
            phrases.push(format!("the load needs more than the maximum of {}", settings.max));
        } else if settings.bounded(proposal) < count
            && let Some((time_ns, _)) = self.proposals.front()
        {
            let wait = settings.scale_down_delay().saturating_sub(now.since(*time_ns));
            phrases.push(format!("scales down in {} s", wait.as_secs()));
        }

        match settings.idle_time() {
            Some(time) if self.concurrency.back().is_none_or(|open| *open > 0.0) => {
                phrases.push(format!("sleeps {} s after the last request", time.as_secs_f64()));
            }
            Some(_) if !self.has_all_routers => {
                phrases.push("stays awake until all routers report; see `mezzo routes`".to_owned());
            }
            Some(time) => {
                let wait = time.saturating_sub(self.idle_for);
                phrases.push(format!("sleeps in {} s unless a request arrives", wait.as_secs()));
            }
            None if loads.is_empty() => phrases.push("the bounds leave no choice".to_owned()),
            None => {}
        }

        phrases.join("; ")
    }

    fn loads(&self, now: Now, settings: &Autoscale, routed: u32) -> impl Iterator<Item = Load> {
        settings.target.metrics().map(move |(metric, target)| {
            let (total, measured) = match metric {
                LoadMetric::Cpu => self.meters.cpu(now),
                LoadMetric::RunQueueDelay => self.meters.run_queue_delay(now),
                LoadMetric::Concurrency if self.concurrency.is_empty() => (0.0, 0),
                LoadMetric::Concurrency => {
                    (self.concurrency.iter().sum::<f64>() / self.concurrency.len() as f64, routed)
                }
            };
            let is_complete = match metric {
                LoadMetric::Concurrency => self.has_all_routers,
                LoadMetric::Cpu | LoadMetric::RunQueueDelay => measured >= routed,
            };
            Load { metric, target, total, measured, is_complete }
        })
    }
}
