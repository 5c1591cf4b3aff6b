//! Tests of the state machine, with a store and a clock in memory.

mod orders;
mod quotas;
mod reissue;
mod secrets;
mod settings;
mod simulation;

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::certificates::{AcmeSettings, CertificateState};
use mezzo_apps_model::{Route, Timestamp};
use mezzo_router_protocol::Challenge;

use crate::*;

const HOST: &str = "shop.example.org";
const DAY: Duration = Duration::from_hours(24);

#[derive(Default)]
struct Leader {
    core: Certificates,
    now: Timestamp,
    store: BTreeMap<String, Vec<u8>>,
    /// A key that the store refuses.
    refused_key: Option<String>,
    routes: BTreeMap<&'static str, Vec<Route>>,
}

fn account(directory: &str) -> Account {
    let settings = AcmeSettings {
        directory: directory.to_owned(),
        email: "ops@example.org".to_owned(),
        domains: vec!["example.org".to_owned()],
        agree_tos: true,
        directory_ca: None,
        weekly_limit: None,
    };
    Account { settings, credentials: format!("account at {directory}") }
}

fn order() -> Order {
    let challenge = Challenge { token: "token".to_owned(), answer: "answer".to_owned() };
    Order { url: "url".to_owned(), key: "key".to_owned().into(), challenge: Some(challenge) }
}

impl Leader {
    /// Starts with ACME on, and with a route for [`HOST`].
    fn new() -> Leader {
        let mut leader = Leader::default();
        leader.wait(1000 * DAY);
        leader.core.enable_acme(account("ca"));
        leader.route("/shop/web", &[HOST], None);
        leader
    }

    /// The app's role is its top-level group.
    fn route(&mut self, app: &'static str, hosts: &[impl AsRef<str>], secret: Option<&str>) {
        let routes = hosts.iter().map(|host| Route {
            certificate: secret.map(str::to_owned),
            ..format!("https://{}", host.as_ref()).parse().unwrap()
        });
        self.routes.insert(app, routes.collect());
    }

    fn remove(&mut self, app: &'static str) {
        self.routes.insert(app, Vec::new());
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now.plus(time);
    }

    fn round(&mut self) -> Vec<CertificateJob> {
        for (app, routes) in &self.routes {
            self.core.set_routes(&app.parse().unwrap(), app.split('/').nth(1).unwrap(), routes);
        }
        self.core.handle_timeout(self.now);

        while !self.core.unstored().is_empty() {
            assert!(self.core.poll_job().is_none(), "a job must wait for the write");
            let batch = self.core.unstored();
            if batch.iter().any(|(key, _)| self.refused_key.as_ref() == Some(key)) {
                assert!(self.core.mark_refused(self.now, "too large".to_owned()));
                continue;
            }

            for (key, value) in batch {
                match value {
                    Some(value) => self.store.insert(key, value),
                    None => self.store.remove(&key),
                };
            }
            self.core.mark_stored();
        }

        std::iter::from_fn(|| self.core.poll_job()).collect()
    }

    /// Answers jobs until none is left, and returns the hosts of the new orders.
    fn settle(&mut self, failure: Option<FailureKind>) -> Vec<String> {
        let mut ordered = Vec::new();
        let mut jobs = self.round();
        while !jobs.is_empty() {
            assert!(jobs.len() <= 4);
            let outcome = match (jobs.remove(0), failure) {
                (CertificateJob::Open { host, .. }, _) => {
                    ordered.push(host.clone());
                    JobOutcome::Opened { host, order: order() }
                }
                (CertificateJob::Finish { host, .. }, None) => {
                    JobOutcome::Issued { certificate: self.certificate(&host), host }
                }
                (CertificateJob::Finish { host, .. }, Some(kind)) => {
                    JobOutcome::OrderFailed { host, kind, message: "refused".to_owned() }
                }
                (CertificateJob::Revoke { host, pem, .. }, None) => {
                    JobOutcome::Revoked { host, pem }
                }
                (CertificateJob::Revoke { host, pem, .. }, Some(_)) => {
                    JobOutcome::RevocationFailed { host, pem, message: "refused".to_owned() }
                }
                (CertificateJob::Load(id), _) => {
                    JobOutcome::LoadFailed { id, message: "no secret".to_owned() }
                }
            };
            self.core.handle(self.now, outcome);
            jobs.extend(self.round());
        }
        ordered
    }

    /// Completes the due order of [`HOST`] with a certificate whose text is `pem`.
    fn issue(&mut self, pem: &str) {
        assert!(matches!(self.round()[..], [CertificateJob::Open { .. }]));
        self.core.handle(self.now, JobOutcome::Opened { host: HOST.to_owned(), order: order() });

        assert!(matches!(self.round()[..], [CertificateJob::Finish { .. }]));
        let certificate = self.certificate(pem);
        self.core.handle(self.now, JobOutcome::Issued { host: HOST.to_owned(), certificate });
    }

    fn fail_over(&mut self) {
        self.core = Certificates::default();
        for (key, value) in &self.store {
            self.core.restore(key.clone(), value);
        }
    }

    /// Returns a certificate for 90 days, whose text is its name.
    fn certificate(&self, name: &str) -> Certificate {
        Certificate {
            pem: name.to_owned().into(),
            names: vec![name.to_owned()],
            issuer: Some("Test CA".to_owned()),
            not_before: self.now,
            not_after: self.now.plus(90 * DAY),
        }
    }

    fn served(&self, host: &str) -> Option<&str> {
        Some(self.core.published().pem(host)?.expose())
    }

    fn problem(&self, host: &str) -> String {
        self.core.status(host, self.now).unwrap().problem.unwrap()
    }

    fn state(&self) -> CertificateState {
        self.core.status(HOST, self.now).unwrap().state
    }
}

#[test]
fn reads_records_of_all_releases() {
    let time = r#""2026-12-31T00:00:00.000Z""#;
    let certificate =
        format!(r#"{{"pem":"p","names":["a"],"not_before":{time},"not_after":{time}}}"#);
    let account = r#"{"credentials":"c",
        "settings":{"directory":"d","email":"e","domains":["a"],"agreeTos":true,"weeklyLimit":9}}"#;

    let mut core = Certificates::default();
    for record in [
        r#"{"pace":TIME}"#,
        r#"{"handover":["a",{"tenant":"/","secret":{"role":"*","reference":"tls"}}]}"#,
        r#"{"account":{"is_enabled":true,"account":{"credentials":"c",
            "settings":{"directory":"d","email":"e","domains":["a"],"agreeTos":true,"directoryCa":null}}}}"#,
        r#"{"secret":[{"role":"*","reference":"tls"},{"version":1,"certificate":CERTIFICATE}]}"#,
        r#"{"host":["a",{"issued":{"certificate":CERTIFICATE,"directory":"d","renew_at":TIME},
            "order":{"url":"u","key":"k","challenge":{"token":"t","answer":"a"}},
            "error":"e","failures":1,"failed_at":[TIME]}]}"#,
        // Since 0.3.
        r#"{"quota":["first_orders",[]]}"#,
        r#"{"quota":["renewals",[]]}"#,
        r#"{"quota":[{"domain":"a"},[{"time":TIME,"tenant":"/","directory":"d","reserved_for":"a"}]]}"#,
        r#"{"account":{"is_enabled":true,"account":ACCOUNT,"former":[ACCOUNT]}}"#,
        r#"{"host":["a",{"failures":0,"failed_at":[],"is_error_temporary":false,"kept":[
            {"certificate":CERTIFICATE,"directory":"d","renew_at":TIME,"revocation":"requested"},
            {"certificate":CERTIFICATE,"directory":"d","renew_at":TIME,
                "revocation":{"failed":{"time":TIME,"error":"e"}}}]}]}"#,
    ] {
        let value = record
            .replace("TIME", time)
            .replace("CERTIFICATE", &certificate)
            .replace("ACCOUNT", account);
        core.restore("key".to_owned(), value.as_bytes());
        assert!(core.unreadable_records().is_empty(), "{record}");
    }
}

#[test]
fn undecryptable_records_cause_no_order_and_leave_routers_their_certificates() {
    let mut leader = Leader::new();
    leader.settle(None);
    let stored = leader.store.clone();
    leader.core = Certificates::default();
    for key in stored.keys() {
        leader.core.restore(key.clone(), &[]);
    }
    leader.core.set_suspension(Some("wrong key".to_owned()));
    assert!(leader.round().is_empty() && leader.core.published().is_partial);
    assert_eq!(leader.store, stored);

    for (key, value) in stored {
        leader.core.restore(key, &value);
    }
    leader.core.set_suspension(None);
    assert!(leader.round().is_empty() && !leader.core.published().is_partial);
    assert_eq!(leader.served(HOST), Some(HOST));
}

#[test]
fn refused_record_stops_only_its_app_until_it_is_stored() {
    let mut leader = Leader::new();
    leader.refused_key = Some(records::host_key(HOST));
    leader.route("/bank/web", &["www.example.org"], None);
    leader.settle(None);
    assert!(leader.served("www.example.org").is_some());
    assert_eq!(leader.state(), CertificateState::Missing);
    assert!(leader.problem(HOST).contains("of the app /shop/web: too large"));

    leader.refused_key = None;
    leader.wait(Duration::from_mins(5));
    leader.round();
    assert!(leader.settle(None).is_empty(), "the first order continues");
    assert_eq!(leader.state(), CertificateState::Valid);
}

#[test]
fn refused_account_is_not_set_aside() {
    let Leader { mut core, now, .. } = Leader::new();
    assert!(!core.mark_refused(now, "full".to_owned()));
    assert_eq!(core.unstored().len(), 1);
}
