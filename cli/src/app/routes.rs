//! `mezzo routes`.

pub(super) mod settings;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::certificates::CertificateStatus;
use mezzo_apps_model::routing::{Overview, RouteStatus, RouterStatus};

use super::client::{Client, SchedulerFlag};
use super::list::{or_dash, relative};
use super::show;
use crate::arguments::Global;
use crate::output::failure::{Failure, note};
use crate::output::{self, Row, terminal};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The counters cover all routers, and begin when an app scheduler becomes the leader. LATENCY is the mean time until a \
response begins.")]
pub(crate) struct RoutesArguments {
    #[command(flatten)]
    scheduler: SchedulerFlag,
}

pub(crate) async fn routes(global: &Global, arguments: RoutesArguments) -> Result<(), Failure> {
    let client = Client::for_apps(global, arguments.scheduler).await?;
    let overview = overview(&client).await?;
    let sections =
        [output::table(&overview.routes), output::table(&overview.routers), problems(&overview)];
    show::print(&client, &overview, &format!("{}\n", sections.join("\n").trim_end()))?;
    if overview.routers.iter().any(|status| status.connected && status.router.embedded) {
        note(
            "an embedded router stops with its app scheduler; for production, run `mezzo router` instead",
        );
    }
    Ok(())
}

async fn overview(client: &Client) -> Result<Overview, Failure> {
    Ok(client.get(&format!("{PREFIX}/routes")).await?)
}

/// Returns a line for each problem, because the messages are too long for a column.
fn problems(overview: &Overview) -> String {
    let mut lines = String::new();
    let mut add = |subject: &str, problem: &str| {
        lines.push_str(&terminal::escape_name(&format!("{subject}: {problem}")));
        lines.push('\n');
    };

    for route in &overview.routes {
        for problem in &route.problems {
            add(&route.url, problem);
        }
    }
    for status in &overview.routers {
        let overloads = status.overloads.iter().map(|overload| &overload.message);
        for problem in status.problems.iter().chain(overloads) {
            add(&status.router.name, problem);
        }
        for path in &status.broken_paths {
            add(&status.router.name, &format!("{path}; {}", path.remedy()));
        }
    }
    lines
}

fn app_names(route: &RouteStatus) -> String {
    Vec::from_iter(route.apps.iter().map(PathId::as_str)).join(",")
}

fn describe(certificate: &CertificateStatus) -> String {
    match certificate.expires {
        Some(time) => format!("{}, expiry {}", certificate.state, relative(time)),
        None => certificate.state.to_string(),
    }
}

impl Row for RouteStatus {
    const HEADINGS: &'static [&'static str] =
        &["ROUTE", "APPS", "BACKENDS", "REQUESTS", "ERRORS", "LATENCY", "CERTIFICATE"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["CERTIFICATE"];

    fn cells(&self) -> Vec<String> {
        let latency = self.traffic.mean_latency().filter(|time| !time.is_zero());
        let backends =
            if self.sleeping { "sleeping".to_owned() } else { self.backends.len().to_string() };
        vec![
            self.url.clone(),
            app_names(self),
            or_dash(self.published.then_some(backends)),
            self.traffic.requests.to_string(),
            self.traffic.errors.to_string(),
            or_dash(latency.map(|time| format!("{:.1}ms", time.as_secs_f64() * 1e3))),
            self.certificate.as_ref().map(describe).unwrap_or_default(),
        ]
    }
}

impl Row for RouterStatus {
    const HEADINGS: &'static [&'static str] = &["ROUTER", "STATE", "HTTP", "HTTPS"];

    fn cells(&self) -> Vec<String> {
        let state = if self.connected { "connected" } else { "silent" };
        let kind = if self.router.embedded { ", embedded" } else { "" };
        vec![
            self.router.name.clone(),
            format!("{state}{kind}"),
            Vec::from_iter(self.router.http_ports.iter().map(u16::to_string)).join(","),
            or_dash(self.router.https_port.map(|port| port.to_string())),
        ]
    }
}
