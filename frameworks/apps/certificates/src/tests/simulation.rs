//! Random commands, failures and failovers, judged by the certificates that the routers receive.

use std::collections::BTreeSet;

use mezzo_limits::share_of;
use proptest::prelude::*;

use super::*;

const APPS: [&str; 6] = ["/shop/a", "/shop/b", "/shop/c", "/shop/d", "/bank/e", "/bank/f"];
const WEEKLY_LIMIT: usize = 4;
/// Also the lifetime of an order.
const WEEK: Duration = Duration::from_hours(7 * 24);

#[derive(Clone, Debug)]
enum Step {
    Route(&'static str),
    Remove(&'static str),
    /// Answers the oldest job.
    Answer(Option<FailureKind>),
    /// Selects an authority, or turns ACME off.
    Select {
        directory: Option<&'static str>,
        force: bool,
    },
    Reissue(Option<&'static str>),
    /// Answers all jobs while the masters refuse the record of an app's host.
    Refuse(&'static str),
    FailOver,
    Wait {
        hours: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    use FailureKind::{RateLimited, Rejected, Temporary};
    use prop::option;
    use prop::sample::select;

    let app = || select(APPS.to_vec());
    let failure = option::weighted(0.2, select(vec![Temporary, RateLimited, Rejected]));
    let directory = option::weighted(0.8, select(vec!["ca", "staging"]));
    prop_oneof![
        6 => app().prop_map(Step::Route),
        2 => app().prop_map(Step::Remove),
        16 => failure.prop_map(Step::Answer),
        2 => (directory, any::<bool>()).prop_map(|(directory, force)| Step::Select { directory, force }),
        1 => option::of(app()).prop_map(Step::Reissue),
        1 => app().prop_map(Step::Refuse),
        1 => Just(Step::FailOver),
        3 => select(vec![1_u64, 3, 50, 100, 1500]).prop_map(|hours| Step::Wait { hours }),
    ]
}

/// Returns `a.shop.example.org` for `/shop/a`.
fn host_of(app: &str) -> String {
    Vec::from_iter(app.rsplit('/')).join(".") + "example.org"
}

/// An authority's record of a certificate.
struct Entry {
    host: String,
    directory: String,
    time: Timestamp,
    was_served: bool,
    is_leaked: bool,
    is_revoked: bool,
}

impl Entry {
    fn is_valid(&self, now: Timestamp) -> bool {
        !self.is_revoked && now.since(self.time) <= 90 * DAY
    }
}

#[derive(Default)]
struct Simulation {
    leader: Leader,
    jobs: Vec<CertificateJob>,
    /// The text of a certificate is its position in this list.
    entries: Vec<Entry>,
    /// The position of each host's certificate.
    served: BTreeMap<String, usize>,
}

impl Simulation {
    fn apply(&mut self, step: Step) {
        match step {
            Step::Route(app) => self.leader.route(app, &[host_of(app)], None),
            Step::Remove(app) => {
                self.leader.remove(app);
                self.served.remove(&host_of(app));
            }
            Step::Answer(failure) => self.answer(failure),
            Step::Select { directory, force } => self.select(directory, force),
            Step::Reissue(app) => self.reissue(app.map(host_of).as_deref()),
            Step::Refuse(app) => {
                self.leader.refused_key = Some(records::host_key(&host_of(app)));
                self.answer_all();
                self.leader.refused_key = None;
                self.leader.wait(Duration::from_mins(5));
            }
            Step::FailOver => {
                self.jobs.clear();
                self.leader.fail_over();
            }
            Step::Wait { hours } => {
                self.answer_all();
                self.leader.wait(Duration::from_hours(hours));
            }
        }

        self.jobs.extend(self.leader.round());
        self.check_served();
        self.check_weekly_limit();
    }

    fn select(&mut self, directory: Option<&str>, force: bool) {
        let Leader { core, now, .. } = &mut self.leader;
        let mut account = directory.map(account);
        if let Some(account) = &mut account {
            account.settings.weekly_limit = Some(WEEKLY_LIMIT);
        }

        let settings = account.as_ref().map(|account| &account.settings);
        let mut served = self.served.values().map(|&position| &self.entries[position]);
        let is_harmful = settings != core.acme_settings()
            && served
                .any(|entry| entry.is_valid(*now) && directory != Some(entry.directory.as_str()));
        assert_eq!(core.check_acme_change(settings, *now).is_err(), is_harmful);

        match account {
            _ if is_harmful && !force => {}
            Some(account) => core.enable_acme(account),
            None => core.disable_acme(),
        }
    }

    fn reissue(&mut self, host: Option<&str>) {
        // The final check notices a wrong refusal.
        let _ = self.leader.core.reissue(host);
        for entry in &mut self.entries {
            entry.is_leaked |= entry.was_served && host.is_none_or(|host| host == entry.host);
        }
    }

    fn answer_all(&mut self) {
        while !self.jobs.is_empty() {
            self.apply(Step::Answer(None));
        }
    }

    fn answer(&mut self, failure: Option<FailureKind>) {
        if self.jobs.is_empty() {
            return;
        }

        let now = self.leader.now;
        let message = "refused".to_owned();
        let outcome = match (self.jobs.remove(0), failure) {
            (
                CertificateJob::Open { host, .. } | CertificateJob::Finish { host, .. },
                Some(kind),
            ) => JobOutcome::OrderFailed { host, kind, message },
            (CertificateJob::Open { host, .. }, None) => {
                JobOutcome::Opened { host, order: Order { url: now.to_string(), ..order() } }
            }
            (CertificateJob::Finish { host, order, .. }, None)
                if now.since(order.url.parse().unwrap()) >= WEEK =>
            {
                JobOutcome::OrderFailed { host, kind: FailureKind::Rejected, message }
            }
            (CertificateJob::Finish { host, account, .. }, None) => self.issue(host, account),
            (CertificateJob::Revoke { host, pem, .. }, Some(_)) => {
                JobOutcome::RevocationFailed { host, pem, message }
            }
            (CertificateJob::Revoke { host, account, pem }, None) => {
                let entry = &mut self.entries[pem.expose().parse::<usize>().unwrap()];
                assert_eq!(account.unwrap().settings.directory, entry.directory);
                assert!(entry.is_leaked || !entry.was_served, "revoked without a reissue");
                entry.is_revoked = true;
                JobOutcome::Revoked { host, pem }
            }
            (CertificateJob::Load(_), _) => unreachable!("no route names a secret"),
        };
        self.leader.core.handle(now, outcome);
    }

    fn issue(&mut self, host: String, account: Account) -> JobOutcome {
        let certificate = self.leader.certificate(&self.entries.len().to_string());
        self.entries.push(Entry {
            host: host.clone(),
            directory: account.settings.directory,
            time: self.leader.now,
            was_served: false,
            is_leaked: false,
            is_revoked: false,
        });
        JobOutcome::Issued { host, certificate }
    }

    fn check_served(&mut self) {
        for host in APPS.map(host_of) {
            let Some(pem) = self.leader.served(&host) else {
                assert!(!self.served.contains_key(&host), "{host} has lost its certificate");
                continue;
            };

            let position: usize = pem.parse().unwrap();
            assert!(!self.entries[position].is_revoked, "{host} serves a revoked certificate");
            self.entries[position].was_served = true;
            self.served.insert(host, position);
        }
    }

    fn check_weekly_limit(&self) {
        let mut known = BTreeSet::new();
        let mut new_hosts: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for Entry { host, directory, time, was_served, .. } in &self.entries {
            if known.insert((directory, host)) && *was_served && self.leader.now.since(*time) < WEEK
            {
                new_hosts.entry(directory).or_default().push(host);
            }
        }

        for hosts in new_hosts.values() {
            let of_shop = hosts.iter().filter(|host| host.contains(".shop.")).count();
            assert!(hosts.len() <= WEEKLY_LIMIT && of_shop <= share_of(WEEKLY_LIMIT), "{hosts:?}");
        }
    }

    /// Checks that all orders and revocations end once nothing fails.
    fn finish(mut self) {
        self.apply(Step::Select { directory: Some("ca"), force: true });
        for _ in 0..4 {
            self.apply(Step::Wait { hours: 7 * 24 });
        }
        self.answer_all();

        let Leader { core, now, .. } = &self.leader;
        for status in core.statuses(*now, |_| true) {
            assert_eq!((status.state, status.problem), (CertificateState::Valid, None));
            assert_eq!(self.entries[self.served[&status.host]].directory, "ca");
        }
        assert!(!self.entries.iter().any(|entry| entry.is_leaked && entry.is_valid(*now)));
        assert!(core.pending_revocations(*now).is_empty());
    }
}

proptest! {
    #[test]
    fn sites_keep_working_within_quotas_and_leaked_keys_are_revoked(
        steps in prop::collection::vec(step(), 0..150),
    ) {
        let mut simulation = Simulation::default();
        simulation.select(Some("ca"), false);
        simulation.leader.round();

        for step in steps {
            simulation.apply(step);
        }
        simulation.finish();
    }
}
