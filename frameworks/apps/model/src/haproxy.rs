//! Translates the labels of marathon-lb, which begin with `HAPROXY_`, into routes.
//!
//! A TCP route adds no HTTP headers in either mode. If a route breaks a rule for groups, domains or
//! ports, the app is deployed without it. The scheduler tries again when an app of the same
//! Marathon group changes or restarts. A published service port stays with its role: the scheduler
//! does not assign it again, and an app of another role that names it gets 422.

use std::collections::{BTreeMap, BTreeSet};

use crate::route::{ROUTES_MAX, is_route_path};
use crate::{App, Port, Protocol, Route, RouteKey, RouteProtocol, is_host_name};

const PREFIX: &str = "HAPROXY_";
const GROUP: &str = "HAPROXY_GROUP";
/// The supported endings of the labels `HAPROXY_n_…`.
const SETTINGS: [&str; 7] =
    ["GROUP", "ENABLED", "VHOST", "PATH", "REDIRECT_TO_HTTPS", "MODE", "PORT"];

/// The words with which a template of HAProxy restricts access.
const ACCESS_WORDS: [&str; 8] =
    ["acl", "auth", "block", "deny", "drop", "reject", "tarpit", "verify"];

/// The routes that the labels of an app ask for.
#[derive(Debug, Default)]
pub struct LabelRoutes {
    pub routes: Vec<Route>,
    /// The labels that have no effect, or only a part of their effect.
    pub ignored: BTreeMap<String, IgnoredLabel>,
}

/// The reason why a label of marathon-lb is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum IgnoredLabel {
    #[error("the app scheduler runs without --haproxy-group; set that flag, or use mezzo.routes")]
    NoFlag,
    #[error("jobs have no routes")]
    Job,
    #[error("the router has no such setting")]
    Unsupported,
    #[error("only the labels of the app count, not the labels of its ports")]
    OnPort,
    #[error("the app has no such port")]
    UnknownPort,
    #[error("the port is not in the group of the scheduler's --haproxy-group, so it stays private")]
    OtherGroup,
    #[error("the port's ENABLED is not true")]
    Disabled,
    #[error("the router cannot apply the access rules in these labels, so the port gets no route")]
    Protected,
    #[error("the router cannot protect the service port in this way, so it gets no TCP route")]
    ProtectedListener,
    #[error("routers reach only TCP ports that have a hostPort and no loopback address")]
    Unreachable,
    #[error("the port has no VHOST, or its MODE is tcp")]
    NoHost,
    #[error("the value must be a list of host names, without ports or wildcards")]
    Host,
    #[error("the value must be a list of prefixes such as /api, without options")]
    Path,
    #[error("the value must be http or tcp")]
    Mode,
    #[error("the value must be true or false")]
    Boolean,
    #[error("the value must be a port from 1 to 65535")]
    Port,
    #[error("one of its routes is given twice, and only the first counts")]
    Duplicate,
    #[error("an app may have at most {ROUTES_MAX} routes")]
    TooMany,
}

impl App {
    /// Returns the routes of the ports that the labels put into `group`, the scheduler's
    /// `--haproxy-group`.
    pub fn label_routes(&self, group: Option<&str>) -> LabelRoutes {
        let keys = self.mezzo.routes.iter().map(Route::key).collect();
        let mut translation =
            HaproxyTranslation { app: self, keys, result: LabelRoutes::default() };
        match group {
            None => translation.ignore_all(PREFIX, IgnoredLabel::NoFlag),
            Some(_) if self.mezzo.job.is_some() => {
                translation.ignore_all(PREFIX, IgnoredLabel::Job);
            }
            Some(group) => translation.add_ports(group),
        }

        for label in self.ports().flat_map(|port| port.labels.keys()) {
            if label.starts_with(PREFIX) && !self.labels.contains_key(label) {
                translation.result.ignored.insert(label.clone(), IgnoredLabel::OnPort);
            }
        }
        translation.result
    }
}

struct HaproxyTranslation<'a> {
    app: &'a App,
    /// The keys of all routes so far.
    keys: BTreeSet<RouteKey>,
    result: LabelRoutes,
}

impl<'a> HaproxyTranslation<'a> {
    fn add_ports(&mut self, group: &str) {
        let app = self.app;
        let port_count = app.ports().count();

        // `None` stands for all ports, because a protection without an index could mean any port.
        let mut protected = BTreeSet::new();
        for (label, value) in app.labels.iter().filter(|(label, _)| label.starts_with(PREFIX)) {
            let parts = split_index(label);
            let is_supported =
                label == GROUP || parts.is_some_and(|(_, name)| SETTINGS.contains(&name));
            if !is_supported && restricts_access(label, value) {
                protected.insert(parts.map(|(index, _)| index));
                self.ignore(label, IgnoredLabel::Protected);
            }

            match parts {
                Some((index, _)) if index >= port_count => {
                    self.ignore(label, IgnoredLabel::UnknownPort);
                }
                _ if is_supported => {}
                _ => self.ignore(label, IgnoredLabel::Unsupported),
            }
        }

        let mut last_reason = IgnoredLabel::UnknownPort;
        for (index, port) in app.ports().enumerate() {
            let is_protected = protected.contains(&None) || protected.contains(&Some(index));
            if let Err(reason) = self.check_port(index, &port, group, is_protected) {
                last_reason = reason;
                self.ignore_all(&label_of(index, ""), reason);
            } else {
                last_reason = IgnoredLabel::NoHost;
                self.add_hosts(index);
                self.add_service_port(index, &port);
            }

            // This label has its effect with any value.
            self.result.ignored.remove(&label_of(index, "ENABLED"));
        }

        if self.result.routes.is_empty() {
            self.ignore(GROUP, last_reason);
        }
    }

    fn check_port(
        &self,
        index: usize,
        port: &Port<'_>,
        group: &str,
        is_protected: bool,
    ) -> Result<(), IgnoredLabel> {
        let app = self.app;
        let groups = self.setting(index, "GROUP").or(app.labels.get(GROUP).map(String::as_str));
        if !groups.is_some_and(|groups| groups.split(',').any(|name| name.trim() == group)) {
            return Err(IgnoredLabel::OtherGroup);
        }
        if !self.setting(index, "ENABLED").is_none_or(is_true) {
            return Err(IgnoredLabel::Disabled);
        }
        if is_protected {
            return Err(IgnoredLabel::Protected);
        }

        let has_address =
            port.host_port.is_some() || (!app.joins_cluster() && app.has_routable_address());
        let is_local = port.host_ip.is_some_and(|address| address.is_loopback());
        if !has_address || is_local || port.protocol == Protocol::Udp {
            return Err(IgnoredLabel::Unreachable);
        }
        Ok(())
    }

    fn add_hosts(&mut self, index: usize) {
        let mode = self.setting(index, "MODE");
        if !matches!(mode, None | Some("http" | "tcp")) {
            self.ignore(&label_of(index, "MODE"), IgnoredLabel::Mode);
        }

        let hosts = self.setting(index, "VHOST").unwrap_or_default();
        if hosts.is_empty() || mode == Some("tcp") {
            for name in ["VHOST", "PATH", "REDIRECT_TO_HTTPS"] {
                self.ignore(&label_of(index, name), IgnoredLabel::NoHost);
            }
            return;
        }

        let redirect = self.setting(index, "REDIRECT_TO_HTTPS").unwrap_or("false");
        let redirects = is_true(redirect);
        if !redirects && !redirect.eq_ignore_ascii_case("false") {
            self.ignore(&label_of(index, "REDIRECT_TO_HTTPS"), IgnoredLabel::Boolean);
        }
        let protocol = if redirects { RouteProtocol::Https } else { RouteProtocol::Http };

        let label = label_of(index, "VHOST");
        let paths = self.paths(index);
        for host in
            BTreeSet::from_iter(hosts.split(',').map(|host| host.trim().to_ascii_lowercase()))
        {
            if !is_host_name(&host) {
                self.ignore(&label, IgnoredLabel::Host);
                continue;
            }

            let whole_host = Route { host, port_index: index, protocol, ..Route::default() };
            for &path in &paths {
                match self.add(Route { path: path.to_owned(), ..whole_host.clone() }) {
                    Ok(()) => {}
                    Err(IgnoredLabel::TooMany) => {
                        self.ignore(&label, IgnoredLabel::TooMany);
                        return;
                    }
                    Err(reason) => self.ignore(&label, reason),
                }
            }
        }
    }

    /// Leaves out invalid paths, so that they never publish the whole host.
    fn paths(&mut self, index: usize) -> BTreeSet<&'a str> {
        let text = self.setting(index, "PATH").filter(|text| !text.is_empty()).unwrap_or("/");
        let mut paths = BTreeSet::new();
        for path in text.split_whitespace().map(|path| path.trim_end_matches('/')) {
            if is_route_path(path) {
                paths.insert(path);
            } else {
                self.ignore(&label_of(index, "PATH"), IgnoredLabel::Path);
            }
        }
        paths
    }

    fn add_service_port(&mut self, index: usize, port: &Port<'_>) {
        for name in ["BIND_ADDR", "BIND_OPTIONS", "SSL_CERT"] {
            if !matches!(self.setting(index, name), None | Some("*" | "0.0.0.0")) {
                self.result.ignored.insert(label_of(index, name), IgnoredLabel::ProtectedListener);
                self.ignore(&label_of(index, "PORT"), IgnoredLabel::ProtectedListener);
                return;
            }
        }

        let added = match self.setting(index, "PORT").map_or(Ok(port.service_port), str::parse) {
            // The service ports of pods are 0.
            Ok(0) | Err(_) => Err(IgnoredLabel::Port),
            Ok(number) => self.add(Route::tcp(number, index)),
        };
        if let Err(reason) = added {
            self.ignore(&label_of(index, "PORT"), reason);
            if reason == IgnoredLabel::TooMany {
                self.ignore(GROUP, reason);
            }
        }
    }

    fn add(&mut self, route: Route) -> Result<(), IgnoredLabel> {
        // An entry of `mezzo.routes` replaces the route on purpose, for example to add a
        // certificate.
        let key = route.key();
        if self.app.mezzo.routes.iter().any(|defined| defined.key() == key) {
            return Ok(());
        }

        if self.keys.len() >= ROUTES_MAX {
            return Err(IgnoredLabel::TooMany);
        }
        if !self.keys.insert(key) {
            return Err(IgnoredLabel::Duplicate);
        }
        self.result.routes.push(route);
        Ok(())
    }

    fn setting(&self, index: usize, name: &str) -> Option<&'a str> {
        self.app.labels.get(&label_of(index, name)).map(|value| value.trim())
    }

    /// Records the first reason for a label, if the app has that label.
    fn ignore(&mut self, label: &str, reason: IgnoredLabel) {
        if self.app.labels.contains_key(label) {
            self.result.ignored.entry(label.to_owned()).or_insert(reason);
        }
    }

    fn ignore_all(&mut self, prefix: &str, reason: IgnoredLabel) {
        let app = self.app;
        for label in app.labels.keys().filter(|label| label.starts_with(prefix)) {
            self.ignore(label, reason);
        }
    }
}

fn label_of(index: usize, name: &str) -> String {
    format!("{PREFIX}{index}_{name}")
}

/// Splits `HAPROXY_0_VHOST` into 0 and `VHOST`.
fn split_index(label: &str) -> Option<(usize, &str)> {
    let (index, name) = label.strip_prefix(PREFIX)?.split_once('_')?;
    let index = index.parse().ok()?;
    (label == label_of(index, name)).then_some((index, name))
}

fn restricts_access(label: &str, value: &str) -> bool {
    let mut words = value.split(|character: char| !character.is_ascii_alphabetic());
    let is_template = value.contains(char::is_whitespace);
    let has_rule = is_template && words.any(|word| ACCESS_WORDS.contains(&word));
    label.contains("AUTH") || label.contains("ACL") || has_rule
}

fn is_true(value: &str) -> bool {
    ["true", "t", "yes", "y"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PortDefinition;

    /// Returns the routes and the ignored labels of an app in the group `external`, with the
    /// service ports 1 and 2.
    fn translate(labels: &str, group: Option<&str>) -> [String; 2] {
        let ports = [1, 2].map(|port| PortDefinition { port, ..PortDefinition::default() });
        let mut app = App { port_definitions: Some(ports.into()), ..App::default() };
        app.labels.insert(GROUP.to_owned(), "external".to_owned());
        for (name, value) in labels.split(';').filter_map(|label| label.split_once('=')) {
            app.labels.insert(format!("{PREFIX}{name}"), value.to_owned());
        }
        let LabelRoutes { routes, ignored } = app.label_routes(group);
        let routes = Vec::from_iter(routes.iter().map(Route::to_string)).join(" ");
        [routes, Vec::from_iter(ignored.into_keys()).join(" ").replace(PREFIX, "")]
    }

    #[test]
    fn publishes_only_the_unprotected_ports_of_the_group() {
        for (labels, routes, ignored) in [
            ("GROUP=internal,external", "tcp://:1 tcp://:2", ""),
            ("GROUP=internal;0_VHOST=a", "", "0_VHOST GROUP"),
            ("GROUP=internal;1_GROUP=external;1_PORT=80", "tcp://:80", ""),
            ("0_GROUP=internal", "tcp://:2", "0_GROUP"),
            ("0_VHOST=A, b;1_ENABLED=false", "http://a http://b tcp://:1", ""),
            ("1_VHOST=a;1_PATH=/x/;1_REDIRECT_TO_HTTPS=True", "tcp://:1 https://a/x tcp://:2", ""),
            ("0_VHOST=a;0_PATH=^/x;1_PORT=x", "tcp://:1", "0_PATH 1_PORT"),
            ("0_VHOST=a;0_MODE=tcp", "tcp://:1 tcp://:2", "0_VHOST"),
            ("0_VHOST=a;0_AUTH=x", "tcp://:2", "0_AUTH 0_VHOST"),
            ("1_BACKEND_NETWORK_ALLOWED_ACL=x", "tcp://:1", "1_BACKEND_NETWORK_ALLOWED_ACL"),
            ("0_BACKEND_HEAD=http-request deny", "tcp://:2", "0_BACKEND_HEAD"),
            ("0_VHOST=auth.test;0_BIND_ADDR=10.0.0.1", "http://auth.test tcp://:2", "0_BIND_ADDR"),
            ("DEPLOYMENT_GROUP=auth", "tcp://:1 tcp://:2", "DEPLOYMENT_GROUP"),
            ("AUTH=x", "", "AUTH GROUP"),
            ("0_STICKY=true;2_VHOST=a", "tcp://:1 tcp://:2", "0_STICKY 2_VHOST"),
        ] {
            assert_eq!(translate(labels, Some("external")), [routes, ignored], "{labels}");
        }

        assert_eq!(translate("0_VHOST=a", None), ["", "0_VHOST GROUP"]);
    }

    #[test]
    fn limits_the_product_of_hosts_and_paths() {
        let labels = "0_VHOST=a,b,c,d,e,f,g,h,i;0_PATH=/a /b /c /d /e /f /g /h";
        let [routes, ignored] = translate(labels, Some("external"));
        assert_eq!((routes.split(' ').count(), &*ignored), (ROUTES_MAX, "0_VHOST GROUP"));
    }
}
