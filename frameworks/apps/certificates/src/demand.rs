//! The hosts that routes need certificates for.

use std::collections::BTreeMap;

use mezzo_apps_model::{PathId, Route, RouteProtocol};

use crate::SecretId;

/// The need of one app for the certificate of one host.
#[derive(Clone, PartialEq)]
pub(crate) struct CertificateNeed {
    pub app: PathId,
    /// The app's top-level group.
    pub tenant: PathId,
    /// `None` asks for a certificate from ACME.
    pub secret: Option<SecretId>,
    /// False for gRPC routes, which also work without TLS.
    pub is_required: bool,
}

#[derive(Default)]
pub(crate) struct Demand {
    by_app: BTreeMap<PathId, BTreeMap<String, CertificateNeed>>,
    by_host: BTreeMap<String, BTreeMap<PathId, CertificateNeed>>,
}

impl Demand {
    /// Replaces the needs of an app, and returns whether they have changed.
    pub fn set(&mut self, app: &PathId, role: &str, routes: &[Route]) -> bool {
        let mut needs = BTreeMap::new();
        for route in routes.iter().filter(|route| route.protocol.uses_tls()) {
            let tenant = app.top_level_group().unwrap_or_default();
            let first =
                CertificateNeed { app: app.clone(), tenant, secret: None, is_required: false };
            let need = needs.entry(route.host.clone()).or_insert(first);
            need.is_required |= route.protocol == RouteProtocol::Https;
            if let Some(reference) = &route.certificate {
                need.secret = Some(SecretId::new(role, reference));
            }
        }

        let old = self.by_app.remove(app).unwrap_or_default();
        for host in old.keys() {
            let Some(apps) = self.by_host.get_mut(host) else { continue };
            apps.remove(app);
            if apps.is_empty() {
                self.by_host.remove(host);
            }
        }
        for (host, need) in &needs {
            self.by_host.entry(host.clone()).or_default().insert(app.clone(), need.clone());
        }

        let has_changed = needs != old;
        if !needs.is_empty() {
            self.by_app.insert(app.clone(), needs);
        }
        has_changed
    }

    /// Returns the need that decides for a host.
    pub fn of_host(&self, host: &str) -> Option<&CertificateNeed> {
        strongest(self.by_host.get(host)?)
    }

    /// Returns whether routes may depend on a host's certificate from ACME. During a recovery, the
    /// routers may have routes that the scheduler lacks.
    pub fn may_use_acme(&self, host: &str, is_recovering: bool) -> bool {
        self.of_host(host).map_or(is_recovering, |need| need.secret.is_none())
    }

    /// Returns the need that decides for each host.
    pub fn hosts(&self) -> impl Iterator<Item = (&String, &CertificateNeed)> {
        self.by_host.iter().filter_map(|(host, apps)| Some((host, strongest(apps)?)))
    }

    /// Returns each app with each of its hosts.
    pub fn all(&self) -> impl Iterator<Item = (&PathId, &String, &CertificateNeed)> {
        let apps = self.by_app.iter();
        apps.flat_map(|(app, needs)| needs.iter().map(move |(host, need)| (app, host, need)))
    }
}

/// A route that names no secret uses the secret of its host's other routes.
fn strongest(apps: &BTreeMap<PathId, CertificateNeed>) -> Option<&CertificateNeed> {
    apps.values().max_by_key(|need| (need.secret.is_some(), need.is_required))
}
