//! Finds the handler of a request. Ids contain slashes and may be followed by further segments,
//! which axum's router cannot express.

use http::Method;
use mezzo_apps_model::masters_backup::PATH as MASTERS_BACKUP_PATH;
use mezzo_apps_notifications::api::{NETWORKS_PATH, TARGETS_PATH};
use mezzo_http_server::percent_decoded;
use mezzo_router_protocol::{ENDPOINTS_PATH, REPORTS_PATH};

use self::Handler::{Explain, Read, Stream, Write};
use super::{
    ApiError, Call, Reply, acme, apps, backups, built_images, certificates, deployments,
    difference, domains, groups, holds, info, masters_backup, native, notifications, pods,
    projects, removals, routes, secrets, streams, tasks, volumes,
};
use crate::leader::State;

#[derive(Clone, Copy)]
pub(super) enum Handler {
    Read(fn(&State, &Call) -> Reply),
    /// Runs in the leader's loop, and needs a master. May run again if it plans a change; see
    /// `secrets`.
    Write(fn(&mut State, &mut Call) -> Reply),
    /// Runs in the leader's loop, so that no event is lost after a snapshot. Stores nothing.
    Stream(fn(&mut State, &Call) -> Reply),
    /// Also asks the master.
    Explain,
    /// Also asks the master.
    Network,
    /// May wait for new entries.
    Journal,
    /// Like `Read`, but responds when the routers have caught up, so that the routes of an ended
    /// deployment work.
    Routed(fn(&State, &Call) -> Reply),
    /// Like `Routed`, with a body.
    Query(fn(&State, &mut Call) -> Reply),
    /// Takes the report of a router, outside the leader's loop.
    Report,
    /// Also resolves the URLs of a target of notifications.
    AddTarget,
    /// Also waits for the target's receiver.
    TestTarget,
    /// Also resolves the URLs of all targets.
    DisallowNetwork,
    /// Also waits for the agents that keep the image.
    KeepImage,
    /// Also asks the master.
    ImagesOnlyOn,
    /// Also has agents inspect images.
    UnkeptVolumes,
    /// Has a body, and may ask the master, but changes nothing.
    Impact,
}

/// The first match counts. `APP` stands for at least one segment, `GROUP` for any number, and
/// `ITEM` for exactly one.
const ENDPOINTS: &[(&str, &str, Handler)] = &[
    ("GET", "/v2/apps", Read(apps::list)),
    ("POST", "/v2/apps", Write(apps::create)),
    ("PUT", "/v2/apps", Write(apps::update_many)),
    ("PATCH", "/v2/apps", Write(apps::update_many)),
    ("GET", "/v2/apps/GROUP/*", Read(apps::list_in_group)),
    ("GET", "/v2/apps/GROUP/*/tasks", Read(tasks::list_in_group)),
    ("GET", "/v2/apps/APP/tasks", Read(tasks::list_of_app)),
    ("DELETE", "/v2/apps/APP/tasks", Write(tasks::kill_of_app)),
    ("DELETE", "/v2/apps/APP/tasks/ITEM", Write(tasks::kill_one)),
    ("GET", "/v2/apps/APP/versions", Read(apps::versions)),
    ("GET", "/v2/apps/APP/versions/ITEM", Read(apps::version)),
    ("POST", "/v2/apps/APP/restart", Write(apps::restart)),
    ("GET", "/v2/apps/APP", Read(apps::show)),
    ("PUT", "/v2/apps/APP", Write(apps::update)),
    ("PATCH", "/v2/apps/APP", Write(apps::update)),
    ("DELETE", "/v2/apps/APP", Write(apps::remove)),
    ("GET", "/v2/pods", Read(pods::list)),
    ("POST", "/v2/pods", Write(pods::create)),
    ("GET", "/v2/pods/::status", Read(pods::statuses)),
    ("GET", "/v2/pods/APP/::status", Read(pods::status)),
    ("GET", "/v2/pods/APP/::versions", Read(pods::versions)),
    ("GET", "/v2/pods/APP/::versions/ITEM", Read(pods::version)),
    ("DELETE", "/v2/pods/APP/::instances", Write(pods::kill_listed)),
    ("DELETE", "/v2/pods/APP/::instances/ITEM", Write(pods::kill_one)),
    ("GET", "/v2/pods/APP", Read(pods::show)),
    ("PUT", "/v2/pods/APP", Write(pods::update)),
    ("DELETE", "/v2/pods/APP", Write(pods::remove)),
    ("GET", "/v2/groups/GROUP/apps", Read(groups::apps)),
    ("GET", "/v2/groups/GROUP/versions", Read(groups::versions)),
    ("GET", "/v2/groups/GROUP/versions/ITEM", Read(groups::version)),
    ("GET", "/v2/groups/GROUP", Read(groups::show)),
    ("POST", "/v2/groups/GROUP", Write(groups::create)),
    ("PUT", "/v2/groups/GROUP", Write(groups::update)),
    ("PATCH", "/v2/groups/GROUP", Write(groups::patch)),
    ("DELETE", "/v2/groups/GROUP", Write(groups::remove)),
    ("GET", "/v2/tasks", Read(tasks::list_in_group)),
    ("POST", "/v2/tasks/delete", Write(tasks::kill_listed)),
    ("GET", "/v2/deployments", Read(deployments::list)),
    ("DELETE", "/v2/deployments/ITEM", Write(deployments::cancel)),
    ("GET", "/v2/queue", Read(deployments::queue)),
    ("DELETE", "/v2/queue/APP/delay", Write(deployments::reset_delay)),
    ("GET", "/v2/events", Stream(streams::events)),
    ("GET", "/v2/info", Read(info::info)),
    ("GET", "/v2/leader", Read(info::leader)),
    ("DELETE", "/v2/leader", Write(info::abdicate)),
    ("GET", "/v2/plugins", Read(info::plugins)),
    ("POST", "/mezzo/v1/apply", Write(native::apply)),
    ("GET", "/mezzo/v1/apps", Read(native::list)),
    ("GET", "/mezzo/v1/apps/APP", Read(native::show)),
    ("GET", "/mezzo/v1/page/GROUP", Read(native::page)),
    ("GET", "/mezzo/v1/difference/APP", Read(difference::between_versions)),
    ("GET", "/mezzo/v1/explain/APP", Explain),
    ("GET", "/mezzo/v1/network/GROUP", Handler::Network),
    ("GET", "/mezzo/v1/deployments/ITEM", Handler::Routed(native::deployment)),
    ("POST", "/mezzo/v1/progress", Handler::Query(native::progress)),
    ("POST", "/mezzo/v1/promote/APP", Write(native::promote)),
    ("POST", "/mezzo/v1/rollback/APP", Write(native::roll_back)),
    ("GET", "/mezzo/v1/projects/APP", Read(projects::show)),
    ("POST", "/mezzo/v1/run/APP", Write(native::run_command)),
    ("POST", "/mezzo/v1/keep-alive/APP", Stream(native::keep_alive)),
    ("POST", "/mezzo/v1/rebalance/APP", Write(native::rebalance)),
    ("POST", "/mezzo/v1/replace/APP", Write(native::replace)),
    ("POST", "/mezzo/v1/restart", Write(native::restart)),
    ("POST", "/mezzo/v1/scale/GROUP", Write(native::scale)),
    ("POST", "/mezzo/v1/remove/GROUP", Write(removals::remove)),
    ("GET", "/mezzo/v1/versions/APP", Read(native::versions)),
    ("GET", "/mezzo/v1/secrets", Read(secrets::uses)),
    ("GET", "/mezzo/v1/defaults", Read(native::defaults)),
    ("GET", "/mezzo/v1/unkept-volumes", Handler::UnkeptVolumes),
    ("GET", "/mezzo/v1/volumes/GROUP", Read(volumes::list)),
    ("POST", "/mezzo/v1/volumes/APP", Write(volumes::keep_persistent)),
    ("DELETE", "/mezzo/v1/volumes/APP", Write(volumes::delete_kept)),
    ("POST", "/mezzo/v1/project-volumes/GROUP", Write(volumes::keep)),
    ("DELETE", "/mezzo/v1/project-volumes/GROUP", Write(volumes::delete)),
    ("GET", "/mezzo/v1/backup-storage", Read(backups::show_storage)),
    ("PUT", "/mezzo/v1/backup-storage", Write(backups::set_storage)),
    ("DELETE", "/mezzo/v1/backup-storage", Write(backups::remove_storage)),
    ("POST", "/mezzo/v1/backup-storage/inspect", Write(backups::inspect)),
    ("POST", "/mezzo/v1/backup-storage/forget", Write(backups::forget)),
    ("POST", "/mezzo/v1/backup-storage/choose", Write(backups::choose)),
    ("GET", "/mezzo/v1/backup-overview", Read(backups::overview)),
    ("GET", "/mezzo/v1/backups/GROUP", Read(backups::list)),
    ("POST", "/mezzo/v1/backups/GROUP", Write(backups::back_up)),
    ("POST", "/mezzo/v1/restore/GROUP", Write(backups::restore)),
    ("POST", "/mezzo/v1/move/GROUP", Write(backups::move_sets)),
    ("POST", "/mezzo/v1/transfer/GROUP", Write(backups::transfer)),
    ("GET", "/mezzo/v1/operations/GROUP", Read(backups::operations)),
    ("GET", "/mezzo/v1/operation/ITEM", Read(backups::operation)),
    ("DELETE", "/mezzo/v1/operation/ITEM", Write(backups::cancel)),
    ("POST", "/mezzo/v1/operation/ITEM/keep-alive", Stream(backups::continue_copy)),
    ("POST", "/mezzo/v1/operation/ITEM/confirm", Write(backups::confirm_copy)),
    ("POST", "/mezzo/v1/operation/ITEM/fail", Write(backups::fail_copy)),
    ("GET", "/mezzo/v1/images", Read(built_images::list)),
    ("POST", "/mezzo/v1/images", Handler::KeepImage),
    ("GET", "/mezzo/v1/images/lookup", Read(built_images::look_up)),
    ("GET", "/mezzo/v1/images/only-on/ITEM", Handler::ImagesOnlyOn),
    ("GET", "/mezzo/v1/images/report", Read(built_images::report)),
    ("GET", "/mezzo/v1/image", Read(built_images::show)),
    ("DELETE", "/mezzo/v1/image", Write(built_images::remove)),
    ("POST", "/mezzo/v1/image/pin", Write(built_images::pin)),
    ("POST", "/mezzo/v1/impact", Handler::Impact),
    ("GET", "/mezzo/v1/held", Read(holds::list)),
    ("DELETE", "/mezzo/v1/held/APP", Write(holds::discard)),
    ("POST", "/mezzo/v1/adopt/APP", Write(holds::adopt)),
    ("GET", "/mezzo/v1/runs/APP", Read(native::runs)),
    ("POST", "/mezzo/v1/runs/APP", Write(native::start_run)),
    ("DELETE", "/mezzo/v1/runs/APP", Write(native::stop_runs)),
    ("GET", "/mezzo/v1/domains", Read(domains::list)),
    ("PUT", "/mezzo/v1/domains/ITEM", Write(domains::assign)),
    ("DELETE", "/mezzo/v1/domains/ITEM", Write(domains::release)),
    ("GET", "/mezzo/v1/claims", Read(domains::claims)),
    ("DELETE", "/mezzo/v1/claims/ITEM", Write(domains::free)),
    ("GET", "/mezzo/v1/routes", Handler::Routed(routes::overview)),
    ("GET", "/mezzo/v1/traffic/APP", Read(routes::traffic)),
    ("GET", "/mezzo/v1/routers", Read(routes::routers)),
    ("GET", "/mezzo/v1/traefik", Read(routes::traefik)),
    ("GET", "/mezzo/v1/router/settings", Read(routes::settings)),
    ("PUT", "/mezzo/v1/router/settings", Write(routes::configure)),
    ("GET", "/mezzo/v1/router/projects/GROUP", Read(routes::project)),
    ("POST", REPORTS_PATH, Handler::Report),
    ("GET", "/mezzo/v1/acme", Read(acme::show)),
    ("PUT", "/mezzo/v1/acme", Write(acme::enable)),
    ("DELETE", "/mezzo/v1/acme", Write(acme::disable)),
    ("GET", "/mezzo/v1/acme/reissue", Read(acme::pending_revocations)),
    ("POST", "/mezzo/v1/acme/reissue", Write(acme::reissue)),
    ("GET", "/mezzo/v1/router/challenges/ITEM", Read(acme::challenge)),
    ("GET", "/mezzo/v1/certificates", Handler::Routed(certificates::list)),
    ("POST", "/mezzo/v1/certificates", Write(certificates::reload)),
    ("GET", TARGETS_PATH, Read(notifications::list)),
    ("POST", "/mezzo/v1/notifications/ITEM", Handler::AddTarget),
    ("DELETE", "/mezzo/v1/notifications/ITEM", Write(notifications::remove)),
    ("POST", "/mezzo/v1/notifications/ITEM/test", Handler::TestTarget),
    ("GET", NETWORKS_PATH, Read(notifications::networks)),
    ("PUT", NETWORKS_PATH, Write(notifications::allow)),
    ("DELETE", NETWORKS_PATH, Handler::DisallowNetwork),
    ("GET", MASTERS_BACKUP_PATH, Read(masters_backup::show)),
    ("POST", MASTERS_BACKUP_PATH, Write(masters_backup::report)),
    ("DELETE", MASTERS_BACKUP_PATH, Write(masters_backup::forget)),
    ("GET", "/mezzo/v1/journal", Handler::Journal),
    ("GET", "/mezzo/v1/changes", Stream(streams::changes)),
    ("GET", ENDPOINTS_PATH, Stream(streams::endpoints)),
];

/// The variable parts of a path.
#[derive(Debug, Default)]
pub(super) struct Captures {
    /// The segments of `APP` or `GROUP`.
    pub(super) id: String,
    pub(super) item: String,
}

pub(super) fn find(method: &Method, path: &str) -> Result<(Handler, Captures), ApiError> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    // A suffix such as `::status` counts as a segment.
    let path = percent_decoded(path).replace("::", "/::");
    // Clients append absolute ids, as in `/v2/apps//web`.
    let segments = Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty()));

    let mut allowed = Vec::new();
    for (accepted, pattern, handler) in ENDPOINTS {
        match capture(pattern, &segments) {
            Some(captures) if *accepted == method => return Ok((*handler, captures)),
            Some(_) if !allowed.contains(accepted) => allowed.push(*accepted),
            _ => {}
        }
    }

    if allowed.is_empty() {
        Err(ApiError::UnknownEndpoint)
    } else {
        Err(ApiError::Method { allowed: allowed.join(", ") })
    }
}

fn capture(pattern: &str, mut segments: &[&str]) -> Option<Captures> {
    let mut captures = Captures::default();
    let mut parts = pattern.split('/').skip(1);
    while let Some(part) = parts.next() {
        let length = match part {
            "APP" | "GROUP" => segments.len().checked_sub(parts.clone().count())?,
            _ => 1,
        };
        match (part, segments.split_off(..length)?) {
            ("APP", []) => return None,
            ("APP" | "GROUP", id) => captures.id = id.join("/"),
            ("ITEM", item) => captures.item = item.concat(),
            (_, found) if found == [part] => {}
            _ => return None,
        }
    }

    segments.is_empty().then_some(captures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_id_from_following_segments() {
        for (path, id, item) in [
            ("/v2/apps//shop/web/", "shop/web", ""),
            ("/v2/apps/%2Fshop%2Fweb/versions/12%3A00", "shop/web", "12:00"),
            ("/v2/apps/tasks", "tasks", ""),
            ("/v2/apps/shop/*/tasks", "shop", ""),
            ("/v2/groups/versions", "", ""),
        ] {
            let (_, captures) = find(&Method::GET, path).unwrap();
            assert_eq!((&*captures.id, &*captures.item), (id, item), "{path}");
        }
    }
}
