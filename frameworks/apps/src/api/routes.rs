//! `/mezzo/v1/routes`, `/mezzo/v1/traffic`, `/mezzo/v1/traefik`, and the settings and reports of
//! routers.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::response::IntoResponse;
use http::uri::Authority;
use http::{HeaderMap, StatusCode};
use mezzo_access::may_log_refusal;
use mezzo_apps_certificates::OrderObstacle;
use mezzo_apps_core::Command;
use mezzo_apps_model::routing::{
    Overview, PortRanges, PortRangesError, ProjectDomain, ProjectRouting, RESERVED_PORTS,
};
use mezzo_apps_model::{Invalid, PathId};
use mezzo_authorization::Action;
use mezzo_http_server::read_body;
use mezzo_router_protocol::{AppId, Report};
use tokio::time::Instant;

use super::permissions::Permissions;
use super::{ApiError, Call, Reply, changes, response};
use crate::endpoints;
use crate::leader::{Handle, State};
use crate::server::Node;
use crate::view::{RouteView, TraefikConfig};

/// Maximum size of a router's report; enough for traffic on 40,000 routes.
const REPORT_BYTES_MAX: usize = 8 << 20;

/// Maximum number of ports that a client asks about at once. The leader's loop reviews each port.
const ASKED_PORTS_MAX: usize = 4096;

pub(super) fn overview(state: &State, call: &Call) -> Reply {
    let view = visible(state, call)?;
    let routes = view.of_apps(call.visible_apps(state)?.into_iter().map(|app| &app.id));
    Ok(response::json(&Overview { routes, routers: view.routers }))
}

pub(super) fn traffic(state: &State, call: &Call) -> Reply {
    let app = call.visible_app(state)?;
    let history = state.node.routers.read(|fleet| fleet.counters.history(Instant::now(), &app.id));
    Ok(response::json(&history))
}

pub(super) fn routers(state: &State, call: &Call) -> Reply {
    Ok(response::json(&visible(state, call)?.routers))
}

fn visible<'a>(state: &'a State, call: &Call) -> Result<RouteView<'a>, ApiError> {
    call.caller.acls().check_each(call.caller.name(), Action::ViewApps, [])?;
    let mut view = RouteView::new(state);
    if !call.caller.may_all(Action::ViewApps) {
        let may_view =
            |app: &AppId| app.to_string().parse().is_ok_and(|id| call.caller.may_view(&id));
        // A router's messages may name the hosts of other apps.
        for router in &mut view.routers {
            router.problems.clear();
            router.overloads.retain(|overload| overload.app.as_ref().is_none_or(may_view));
            router.broken_paths.retain(|path| may_view(&path.app));
        }
    }
    Ok(view)
}

/// Fails after a mistake in the ACLs or a restore of the masters, because Traefik then keeps its
/// routes.
pub(super) fn traefik(state: &State, call: &Call) -> Reply {
    call.caller.acls().check_each(call.caller.name(), Action::ViewApps, [])?;
    if state.is_recovering && state.core.held().next().is_some() {
        return Err(ApiError::Recovering);
    }
    let apps = call.visible_apps(state)?;
    let apps = apps.iter().map(|app| endpoints::of_routes(&state.core, &app.id));
    Ok(response::json(&TraefikConfig::new(apps, call.parameter("certResolver").as_deref())))
}

/// Needs no permission, because the errors of definitions name the allowed ports too.
pub(super) fn settings(state: &State, _: &Call) -> Reply {
    Ok(response::json(state.core.catalog().router_settings()))
}

/// The settings are parameters, because the audit log has the URL but not the body. A missing
/// parameter keeps its setting.
pub(super) fn configure(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let mut next = state.core.catalog().router_settings().clone();
    if let Some(ranges) = call.parameter("tcpPorts") {
        next.tcp_ports =
            usable_ports(state, &ranges).map_err(|error| Invalid::at("/tcpPorts", error))?;
    }
    if let Some(domain) = call.parameter("domain") {
        next.domain = (domain != "none").then_some(domain);
    }

    let force = call.flag("force");
    call.execute(state, Command::ConfigureRouters { settings: next, force })?;
    settings(state, call)
}

/// Reveals only what the errors of a definition in the group would reveal.
pub(super) fn project(state: &State, call: &Call) -> Reply {
    let group = call.id()?;
    let catalog = state.core.catalog();

    // An app keeps its role, so a stored app stands for the project better than a new app.
    let mut members = catalog.apps(&group).filter(|app| app.id.parent().as_ref() == Some(&group));
    let stored = members.find(|app| call.caller.check_manage(&app.id).is_ok()).map(|app| &**app);
    let id = match stored {
        Some(app) => app.id.clone(),
        None => group.join("a").map_err(|error| Invalid::at("/id", error))?,
    };
    call.caller.check_manage(&id)?;

    let requested = call.parameter("role");
    let role =
        changes::parse(state, call, |parser| parser.role(&id, requested.as_deref(), stored))?;
    Ok(response::json(&ProjectRouting {
        closed_ports: catalog.closed_ports(&id, &role, &asked_ports(call)?),
        domain: project_domain(state, &group, &role),
    }))
}

fn asked_ports(call: &Call) -> Result<BTreeSet<u16>, Invalid> {
    let list = call.parameter("ports").unwrap_or_default();
    let ports = list.split_terminator(',').map(str::parse).collect::<Result<BTreeSet<u16>, _>>();
    match ports {
        Ok(ports) if ports.len() <= ASKED_PORTS_MAX => Ok(ports),
        _ => {
            let rule = format!("must be at most {ASKED_PORTS_MAX} ports, separated by commas");
            Err(Invalid::at("/ports", rule))
        }
    }
}

fn project_domain(state: &State, group: &PathId, role: &str) -> Option<ProjectDomain> {
    let name = match &state.core.catalog().router_settings().domain {
        Some(wildcard) => ProjectDomain::name_below(wildcard, group, role)?,
        // Browsers resolve all names below `localhost` to their own machine.
        None if state.node.flags.is_dev => {
            Vec::from_iter(group.segments().rev().chain(["localhost"])).join(".")
        }
        None => return None,
    };

    // A passing obstacle must not give the project a route without TLS.
    let obstacle = state.certificates.obstacle(&name);
    let has_certificates =
        !matches!(obstacle, Some(OrderObstacle::Off | OrderObstacle::OutsideDomains(_)));
    Some(ProjectDomain { name, has_certificates })
}

/// Leaves out the reserved ports, and the actual ports of this scheduler, the leading master and
/// the routers.
fn usable_ports(state: &State, ranges: &str) -> Result<PortRanges, PortRangesError> {
    let mut ports: PortRanges = ranges.parse()?;
    if state.node.flags.is_dev {
        return Ok(ports);
    }

    let master = state.master.as_ref().and_then(|address| address.parse::<Authority>().ok());
    let mut reserved = Vec::from(RESERVED_PORTS);
    reserved.push(state.node.replica.socket_address().port());
    reserved.extend(master.and_then(|address| address.port_u16()));
    for (Report { router, .. }, _) in state.node.routers.read(|fleet| fleet.routers(Instant::now()))
    {
        reserved.extend(router.http_ports.into_iter().chain(router.https_port));
    }

    for port in reserved {
        ports.remove(port)?;
    }
    Ok(ports)
}

pub(super) async fn report(
    node: &Node,
    leader: &Handle,
    call: Call,
    headers: &HeaderMap,
    body: Body,
) -> Reply {
    call.check_router(node)?;
    let replica = &node.replica;
    let text = read_body(headers, body, REPORT_BYTES_MAX, &replica.limits, &replica.budget).await?;
    let report = text.parse(|bytes| serde_json::from_slice::<Report>(&bytes)).await?;
    if !report.passes_tls {
        // Such a router does not log the answer.
        let router = report.router.name;
        let reason = ApiError::RouterTooOld;
        if may_log_refusal(call.caller.name(), router.len()) {
            tracing::warn!(router, %reason, "refused the report of a router");
        }
        return Err(reason);
    }

    node.routers.change(|fleet| fleet.record(Instant::now(), call.caller.name(), report));
    let has_news = node.routers.read(|fleet| {
        fleet.has_woken() || fleet.has_samples() || fleet.has_awaited_certificates(Instant::now())
    });
    if has_news {
        leader.start_round();
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}
