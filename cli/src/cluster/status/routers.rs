//! Reports routers that are missing, silent, overloaded or cut off from instances, and routes that
//! no router can serve.

use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::{AppStatus, PREFIX};
use mezzo_apps_model::routing::RouterStatus;
use mezzo_enrollment::Holder;
use mezzo_sdk::v1::master::response::GetFrameworks;

use super::schedulers::ask;
use crate::arguments::Global;
use crate::cluster::client;
use crate::output::failure::Failure;
use crate::output::findings::{Check, Finding, in_time};

const CHECK: Check = Check("routers");

/// Returns `None` if no app has a route.
pub(super) async fn finding(
    global: &Global,
    frameworks: &GetFrameworks,
    apps: &[AppStatus],
) -> Option<Finding> {
    let mut routes = apps.iter().flat_map(|status| &status.routes).peekable();
    routes.peek()?;
    if let Some(route) = routes.find(|route| route.failed) {
        return Some(CHECK.error(format!("no router serves {}", route.url), "see `mezzo routes`"));
    }
    // Only an administrator of a cluster from `mezzo cluster init` can list the machines.
    let joined = in_time("the master", joined_routers(global)).await.unwrap_or(0);
    let summarize = |routers: &[RouterStatus]| summarize(routers, joined);
    let path = format!("{PREFIX}/routers");
    Some(ask(global, frameworks, CHECK, SchedulerKind::APPS, &path, summarize).await.finding)
}

async fn joined_routers(global: &Global) -> Result<usize, Failure> {
    let members = client(global)?.machines().await?;
    Ok(members.iter().filter(|member| member.keys.contains_key(&Holder::Router)).count())
}

/// The scheduler does not know the routers that were stopped, or that never reached it. `joined`
/// includes them.
fn summarize(routers: &[RouterStatus], joined: usize) -> Finding {
    let mut routers = Vec::from_iter(routers);
    let separate = routers.iter().filter(|status| status.connected && !status.router.embedded);
    if joined > 0 && separate.count() >= joined {
        // The silent routers have been removed from the cluster.
        routers.retain(|status| status.connected || status.router.embedded);
    }

    let connected = routers.iter().filter(|status| status.connected).count();
    let embedded = routers.iter().filter(|status| status.router.embedded).count();
    let expected = routers.len().max(joined + embedded);
    let mut message = format!("{connected} of {expected} connected");

    let mut remedies = Vec::new();
    let faulty = routers.iter().find(|status| !status.connected || !status.problems.is_empty());
    if let Some(status) = faulty {
        remedies.push(format!("check the router {}; see `mezzo routes`", status.router.name));
    } else if connected < expected {
        remedies.push("start the routers of `mezzo cluster ls` that `mezzo routes` lacks".into());
    } else if routers.is_empty() {
        remedies.push("start `mezzo router`, unless another proxy serves the routes".into());
    }

    let overloaded = routers.iter().find_map(|status| Some((status, status.overloads.first()?)));
    if let Some((status, overload)) = overloaded {
        message = format!("{message}; {} {}", status.router.name, overload.message);
        if remedies.is_empty() {
            remedies.push("see `mezzo routes`".into());
        }
        remedies.push("repair a slow app, add routers, or raise their --max-connections".into());
    }

    let broken = gravest_broken_path(&routers);
    if let Some(broken) = &broken {
        message = format!("{message}; {}", broken.message);
        remedies.push(broken.remedy.clone());
    }

    if broken.is_some_and(|broken| broken.fails_clients) {
        CHECK.error(message, remedies.join("; "))
    } else if remedies.is_empty() {
        CHECK.ok(message)
    } else {
        CHECK.warning(message, remedies.join("; "))
    }
}

/// The description of a broken path.
struct PathSummary {
    message: String,
    remedy: String,
    fails_clients: bool,
}

fn gravest_broken_path(routers: &[&RouterStatus]) -> Option<PathSummary> {
    let firsts = routers.iter().filter_map(|status| Some((status, status.broken_paths.first()?)));
    let (status, path) = firsts.min_by_key(|(_, path)| !path.fails_clients)?;
    let effect = if path.fails_clients { "requests fail" } else { "other instances serve" };
    let message = format!("the router {} {path}, so {effect}", status.router.name);

    let remedy = match routers.iter().map(|status| status.broken_paths.len()).sum::<usize>() {
        1 => path.remedy(),
        count => format!("{}; `mezzo routes` lists {count} broken paths", path.remedy()),
    };
    Some(PathSummary { message, remedy, fails_clients: path.fails_clients })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::findings::Level;

    #[test]
    fn ignores_a_silent_router_whose_machine_was_removed() {
        let routers = [true, false].map(|connected| RouterStatus {
            router: Default::default(),
            connected,
            problems: Vec::new(),
            broken_paths: Vec::new(),
            overloads: Vec::new(),
        });
        assert!(matches!(summarize(&routers, 1).level, Level::Ok));
        assert!(matches!(summarize(&routers, 0).level, Level::Warning));
    }

    #[test]
    fn overload_does_not_hide_a_disconnected_router() {
        let routers = [true, false].map(|connected| RouterStatus {
            router: Default::default(),
            connected,
            problems: Vec::new(),
            broken_paths: Vec::new(),
            overloads: serde_json::from_str(r#"[{"message": "is full"}]"#).unwrap(),
        });

        let finding = serde_json::to_string(&summarize(&routers, 2)).unwrap();
        for text in ["is full", "check the router", "--max-connections"] {
            assert!(finding.contains(text), "{finding}");
        }
    }

    #[test]
    fn warns_about_a_joined_router_that_the_scheduler_does_not_know() {
        let routers = [RouterStatus {
            router: Default::default(),
            connected: true,
            problems: Vec::new(),
            broken_paths: Vec::new(),
            overloads: Vec::new(),
        }];
        assert!(matches!(summarize(&routers, 1).level, Level::Ok));
        assert!(matches!(summarize(&routers, 2).level, Level::Warning));
    }
}
