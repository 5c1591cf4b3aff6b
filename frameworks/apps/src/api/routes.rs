//! `/mezzo/v1/routes`, `/mezzo/v1/traffic`, `/mezzo/v1/traefik`, and the settings and reports of
//! routers.

use axum::body::Body;
use axum::response::IntoResponse;
use http::uri::Authority;
use http::{HeaderMap, StatusCode};
use mezzo_apps_core::Command;
use mezzo_apps_model::Invalid;
use mezzo_apps_model::routing::{
    Overview, PortRanges, PortRangesError, RESERVED_PORTS, RouterSettings,
};
use mezzo_authorization::Action;
use mezzo_http_server::read_body;
use mezzo_router_protocol::{AppId, Report};
use tokio::time::Instant;

use super::permissions::Permissions;
use super::{ApiError, Call, Reply, response};
use crate::endpoints;
use crate::leader::{Handle, State};
use crate::server::Node;
use crate::view::{RouteView, TraefikConfig};

/// Maximum size of a router's report; enough for traffic on 40,000 routes.
const REPORT_BYTES_MAX: usize = 8 << 20;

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

/// The ports are a parameter, because the audit log has the URL but not the body.
pub(super) fn configure(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let tcp_ports = usable_ports(state, &call.parameter("tcpPorts").unwrap_or_default())
        .map_err(|error| Invalid::at("/tcpPorts", error))?;
    call.execute(state, Command::ConfigureRouters(RouterSettings { tcp_ports }))?;
    settings(state, call)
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
    node.routers.change(|fleet| fleet.record(Instant::now(), call.caller.name(), report));
    if node
        .routers
        .read(|fleet| fleet.has_woken() || fleet.has_awaited_certificates(Instant::now()))
    {
        leader.start_round();
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}
