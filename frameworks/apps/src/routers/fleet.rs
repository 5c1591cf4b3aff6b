//! The last report of each router, and the decision whether the leader waits for a router.

mod load;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::{PathId, RouteKey, Timestamp};
use mezzo_router_protocol::{Checkpoint, REPORT_INTERVAL, Report, RouterInfo, Sample};
use tokio::time::Instant;

use super::traffic::Counters;

/// Time without a report after which nothing waits for a router.
const SILENCE_MAX: Duration = REPORT_INTERVAL.saturating_mul(3);
/// Time for which a silent router stays listed.
pub(crate) const LISTED_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of processes of one principal, including the ended processes that are still
/// listed. Beyond it, the oldest report is dropped.
const PROCESSES_MAX: usize = 64;
/// Maximum concurrency that counts for a route of one router. It keeps the sums finite.
const CONCURRENCY_MAX: f64 = 1e9;

/// Maximum number of samples that wait for the next round; enough for 1,000 updates and 10 routers.
const SAMPLES_MAX: usize = 10_000;

const NO_HTTPS_PORT: &str = "has no HTTPS port; set the app scheduler's --router-https-port, or run \
    `mezzo router` instead";

struct Process {
    report: Report,
    reported_at: Instant,
    /// The mean number of open requests of each route in the report.
    concurrency: BTreeMap<RouteKey, f64>,
}

impl Process {
    fn is_live(&self, now: Instant) -> bool {
        now < self.reported_at + SILENCE_MAX
    }

    /// Returns whether the separate router `successor` has replaced this embedded router. The last
    /// report of an embedded router can get lost, and apps do not scale down while a silent router
    /// is listed.
    fn is_replaced_by(&self, now: Instant, successor: &RouterInfo) -> bool {
        let router = &self.report.router;
        router.embedded
            && !successor.embedded
            && router.name == successor.name
            && !self.is_live(now)
    }
}

/// The expiry of each host's certificate.
type Expiries = BTreeMap<String, Timestamp>;

/// Certificates that the routers have yet to confirm. Later certificates do not move the
/// checkpoint, or the steady changes of one tenant would prevent every confirmation.
struct CertificateDelivery {
    checkpoint: Checkpoint,
    /// The certificates that were sent before the checkpoint, and have not changed since.
    covered: Expiries,
    /// All current certificates.
    latest: Expiries,
}

impl CertificateDelivery {
    fn new(checkpoint: Checkpoint, latest: Expiries) -> CertificateDelivery {
        CertificateDelivery { checkpoint, covered: latest.clone(), latest }
    }
}

/// The routers of one term.
#[derive(Default)]
pub(crate) struct Fleet {
    checkpoint: Checkpoint,
    delivery: Option<CertificateDelivery>,
    /// The time by which the routers of the previous leader should have reported.
    gathered_at: Option<Instant>,
    /// The processes by principal, so that a router cannot displace the reports of another router.
    /// The latest report comes last.
    processes: BTreeMap<Option<String>, Vec<Process>>,
    pub(crate) counters: Counters,
    sleeping: BTreeSet<PathId>,
    /// The sleeping apps that have had a request since the last round.
    woken: BTreeSet<PathId>,
    /// The samples since the last round.
    samples: Vec<Sample>,
}

impl Fleet {
    /// Begins a term. If apps have routes, routers may be serving them before their first report.
    pub(crate) fn new(now: Instant, term: u64, has_routes: bool) -> Fleet {
        Fleet {
            checkpoint: Checkpoint { term, number: 0 },
            gathered_at: has_routes.then(|| now + SILENCE_MAX),
            ..Fleet::default()
        }
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    pub(crate) fn advance_checkpoint(&mut self) {
        self.checkpoint.number += 1;
    }

    /// Notes that the `latest` certificates were sent. A checkpoint must follow in the same round.
    pub(crate) fn await_certificates(&mut self, latest: Expiries) {
        if let Some(delivery) = &mut self.delivery {
            delivery.covered.retain(|host, expiry| latest.get(host).copied() == Some(*expiry));
            delivery.latest = latest;
        } else {
            let next = Checkpoint { number: self.checkpoint.number + 1, ..self.checkpoint };
            self.delivery = Some(CertificateDelivery::new(next, latest));
        }
    }

    /// Returns whether all live routers can present the awaited certificates. One router is not
    /// enough, because its redirect may lead a client to any other router.
    pub(crate) fn has_awaited_certificates(&self, now: Instant) -> bool {
        let Some(delivery) = &self.delivery else { return false };
        let mut live = self.latest_processes(now);
        live.retain(|process| process.is_live(now));

        !live.is_empty()
            && live.iter().all(|process| https_obstacle(&process.report).is_none())
            && self.blocked_until(now, delivery.checkpoint, &[]).is_none()
    }

    /// Returns the awaited certificates, and begins to await the certificates that were sent later.
    pub(crate) fn finish_delivery(&mut self) -> Expiries {
        let Some(CertificateDelivery { covered, latest, .. }) = self.delivery.take() else {
            return Expiries::new();
        };
        if covered != latest {
            self.delivery = Some(CertificateDelivery::new(self.checkpoint, latest));
        }
        covered
    }

    pub(crate) fn record(&mut self, now: Instant, principal: Option<&str>, mut report: Report) {
        self.counters.record(now, &report.traffic);
        self.samples.extend(std::mem::take(&mut report.samples));
        self.samples.truncate(SAMPLES_MAX);

        let mut concurrency = BTreeMap::new();
        for active in std::mem::take(&mut report.traffic) {
            let apps = self.counters.apps_of(&active.route);
            self.woken.extend(apps.filter(|app| self.sleeping.contains(*app)).cloned());
            concurrency.insert(active.route, active.concurrency.clamp(0.0, CONCURRENCY_MAX));
        }

        self.processes.retain(|_, processes| {
            processes.retain(|process| {
                now < process.reported_at + LISTED_MAX
                    && !process.is_replaced_by(now, &report.router)
            });
            !processes.is_empty()
        });

        let processes = self.processes.entry(principal.map(str::to_owned)).or_default();
        processes.retain(|process| {
            let has_crashed = process.report.router == report.router && !process.is_live(now);
            process.report.process != report.process && !has_crashed
        });
        if processes.len() == PROCESSES_MAX {
            processes.remove(0);
        }
        processes.push(Process { report, reported_at: now, concurrency });
    }

    pub(crate) fn has_samples(&self) -> bool {
        !self.samples.is_empty()
    }

    pub(super) fn take_samples(&mut self) -> Vec<Sample> {
        std::mem::take(&mut self.samples)
    }

    /// Returns whether a router reports, or may be about to find this leader.
    pub(crate) fn may_have_routers(&self, now: Instant) -> bool {
        self.gathered_at.is_some_and(|time| now < time)
            || self.latest_processes(now).iter().any(|process| process.is_live(now))
    }

    /// Returns `None` if all live routers have applied `wanted` and have no requests to `backends`.
    /// Otherwise returns the time at which that becomes true without further reports.
    pub(super) fn blocked_until(
        &self,
        now: Instant,
        wanted: Checkpoint,
        backends: &[String],
    ) -> Option<Instant> {
        let blocking = self.processes.values().flatten().filter(|Process { report, .. }| {
            let is_current = report.applied.is_some_and(|applied| {
                applied.term == wanted.term && applied.number >= wanted.number
            });
            let is_busy = backends.iter().any(|backend| report.busy.contains(backend));
            is_busy || !(is_current || report.draining)
        });
        let deadlines = blocking.map(|process| process.reported_at + SILENCE_MAX);
        deadlines.chain(self.gathered_at).max().filter(|deadline| *deadline > now)
    }

    /// Returns the latest report of each router that has not been stopped, and whether the router
    /// still reports.
    pub(crate) fn routers(&self, now: Instant) -> Vec<(Report, bool)> {
        let processes = self.latest_processes(now).into_iter();
        processes.map(|process| (process.report.clone(), process.is_live(now))).collect()
    }

    fn latest_processes(&self, now: Instant) -> Vec<&Process> {
        let mut latest: BTreeMap<&RouterInfo, &Process> = BTreeMap::new();
        for process in self.processes.values().flatten().filter(|process| !process.report.draining)
        {
            latest.insert(&process.report.router, process);
        }
        latest.into_values().filter(|process| now < process.reported_at + LISTED_MAX).collect()
    }
}

/// Returns the reason why a router can serve no HTTPS route. It continues a sentence about the
/// router.
pub(crate) fn https_obstacle(report: &Report) -> Option<&'static str> {
    if report.router.https_port.is_none() {
        Some(NO_HTTPS_PORT)
    } else if report.gets_no_certificates {
        Some("gets no certificates; connect it to the app scheduler over TLS or on loopback")
    } else {
        None
    }
}

/// Returns the reason why a router can serve no TLS route. It continues a sentence about the
/// router.
pub(crate) fn passthrough_obstacle(report: &Report) -> Option<&'static str> {
    report.router.https_port.is_none().then_some(NO_HTTPS_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_only_for_live_routers_that_lag_or_use_the_backend() {
        let now = Instant::now();
        let wanted = Checkpoint { term: 7, number: 2 };
        let backends = ["a:1".to_owned()];
        let mut fleet = Fleet::new(now, 7, false);

        for (term, number, draining, busy, is_blocked) in [
            (7, 1, false, "b:1", true),
            (7, 2, false, "b:1", false),
            (6, 9, false, "b:1", true),
            (7, 3, false, "a:1", true),
            (7, 1, true, "b:1", false),
            (7, 1, true, "a:1", true),
        ] {
            let applied = Some(Checkpoint { term, number });
            let busy = [busy.to_owned()].into();
            let report = Report { applied, draining, busy, ..Report::default() };
            fleet.record(now, None, report.clone());

            assert_eq!(
                fleet.blocked_until(now, wanted, &backends).is_some(),
                is_blocked,
                "{report:?}"
            );
            assert_eq!(fleet.blocked_until(now + SILENCE_MAX, wanted, &backends), None);
        }
    }

    #[test]
    fn certificates_are_awaited_until_every_live_router_can_present_them() {
        let now = Instant::now();
        let mut fleet = Fleet::new(now, 7, false);
        fleet.await_certificates(Expiries::new());
        assert!(!fleet.has_awaited_certificates(now));

        for (name, number, https_port, gets_no_certificates, expected) in [
            ("a", 0, Some(443), false, false),
            ("b", 1, Some(443), false, false),
            ("a", 1, None, false, false),
            ("a", 1, Some(443), true, false),
            ("a", 1, Some(443), false, true),
        ] {
            let router = RouterInfo { name: name.to_owned(), https_port, ..RouterInfo::default() };
            let applied = Some(Checkpoint { term: 7, number });
            let report = Report { router, applied, gets_no_certificates, ..Report::default() };
            fleet.record(now, Some(name), report.clone());
            assert_eq!(fleet.has_awaited_certificates(now), expected, "{report:?}");
        }
    }

    #[test]
    fn later_certificates_do_not_delay_earlier_certificates() {
        let now = Instant::now();
        let mut fleet = Fleet::new(now, 7, false);
        for hosts in [["bank", "removed"], ["bank", "shop"]] {
            let expiries = hosts.map(|host| (host.to_owned(), Timestamp::default()));
            fleet.await_certificates(Expiries::from(expiries));
            fleet.advance_checkpoint();
        }

        for (number, expected) in [(1, "bank"), (2, "bank shop")] {
            let router = RouterInfo { https_port: Some(443), ..RouterInfo::default() };
            let applied = Some(Checkpoint { term: 7, number });
            fleet.record(now, None, Report { router, applied, ..Report::default() });

            assert!(fleet.has_awaited_certificates(now));
            assert_eq!(Vec::from_iter(fleet.finish_delivery().into_keys()).join(" "), expected);
            assert!(!fleet.has_awaited_certificates(now));
        }
    }

    #[test]
    fn new_leader_waits_for_first_reports_only_if_apps_have_routes() {
        let now = Instant::now();
        for (has_routes, deadline) in [(true, Some(now + SILENCE_MAX)), (false, None)] {
            let fleet = Fleet::new(now, 7, has_routes);
            assert_eq!(fleet.blocked_until(now, fleet.checkpoint(), &[]), deadline);
        }
    }

    #[test]
    fn forgets_a_silent_embedded_router_once_its_machine_has_a_separate_router() {
        let start = Instant::now();
        let report = |process, name: &str, embedded| {
            let router = RouterInfo { name: name.to_owned(), embedded, ..RouterInfo::default() };
            Report { process, router, ..Report::default() }
        };

        let mut fleet = Fleet::default();
        fleet.record(start, Some("marathon"), report(1, "a", true));
        fleet.record(start, Some("marathon"), report(2, "b", true));

        for (now, expected) in [(start, vec![3, 1, 2]), (start + SILENCE_MAX, vec![3, 2])] {
            fleet.record(now, Some("router/a"), report(3, "a", false));
            let listed = fleet.routers(now).into_iter().map(|(report, _)| report.process);
            assert_eq!(Vec::from_iter(listed), expected);
        }
    }

    #[test]
    fn lists_a_crashing_router_once_and_keeps_the_other_routers() {
        let start = Instant::now();
        let later = start + SILENCE_MAX;
        let mut fleet = Fleet::default();
        let router = RouterInfo { name: "silent".to_owned(), ..RouterInfo::default() };
        fleet.record(start, Some("silent"), Report { router, ..Report::default() });
        for process in 1..=100 {
            fleet.record(later, None, Report { process, ..Report::default() });
        }
        assert_eq!(fleet.processes[&None].len(), PROCESSES_MAX);
        let listed = fleet.routers(later).into_iter().map(|(report, live)| (report.process, live));
        assert_eq!(Vec::from_iter(listed), [(100, true), (0, false)]);
    }
}
