//! Reports routers that are missing, silent, overloaded or cut off from instances, and routes that
//! no router can serve.

use std::collections::BTreeSet;

use mezzo_apps_model::routing::RouterStatus;
use mezzo_enrollment::{Client, EnrollmentError, Holder};
use mezzo_journal::{Kind, Note, Subject};

use crate::{Check, Facts, Finding};

pub const CHECK: Check = Check("routers");

const OVERLOAD_REMEDY: &str = "repair a slow app, add routers, or raise their --max-connections";

#[derive(Clone, Copy)]
pub struct Routers<'a> {
    /// The routers that the scheduler knows.
    pub listed: &'a [RouterStatus],
    /// The names of all separate routers. Without them, an unlisted router may be lost or removed.
    pub expected: Option<&'a [String]>,
}

/// Returns the names of the machines that have joined with a router.
pub async fn joined(client: &Client) -> Result<Vec<String>, EnrollmentError> {
    let mut members = client.machines().await?;
    members.retain(|member| member.keys.contains_key(&Holder::Router));
    Ok(members.into_iter().map(|member| member.machine.name).collect())
}

/// The scheduler does not know the routers that were stopped, or that never reached it. `joined`
/// includes them.
fn summarize(routers: &[RouterStatus], joined: usize) -> Finding {
    let is_complete = joined > 0 && has_all(routers, joined);
    let mut routers = Vec::from_iter(routers);
    if is_complete {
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
        remedies.push(
            "start or upgrade the routers of `mezzo cluster ls` that `mezzo routes` lacks".into(),
        );
    } else if routers.is_empty() {
        remedies.push("start `mezzo router`, unless another proxy serves the routes".into());
    }

    let overloaded = routers.iter().find_map(|status| Some((status, status.overloads.first()?)));
    if let Some((status, overload)) = overloaded {
        message = format!("{message}; {} {}", status.router.name, overload.message);
        if remedies.is_empty() {
            remedies.push("see `mezzo routes`".into());
        }
        remedies.push(OVERLOAD_REMEDY.into());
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

/// Compares numbers, because an operator can give a router another name than its machine has.
fn has_all(routers: &[RouterStatus], joined: usize) -> bool {
    routers.iter().filter(|status| status.connected && !status.router.embedded).count() >= joined
}

/// A silent or faulty router is a problem, unless an absent host is the cause.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let Routers { listed: routers, expected } = facts.routers?;
    let absent_hosts = facts.machines?.absent_hosts();
    let mut finding = summarize(routers, expected.map_or(0, <[String]>::len));

    let silent = routers.iter().filter(|status| !status.connected);
    let mut missing = BTreeSet::from_iter(silent.map(|status| &status.router.name));
    if let Some(expected) = expected {
        finding.pass("router", "the router is no longer listed, or no app has a route");
        missing.clear();
        if !has_all(routers, expected.len()) {
            missing.extend(expected);
        }
    }

    let note = |name: &str, summary: String| {
        Note::new(Subject::cluster(name), Kind::Finding, summary).hint("mezzo routes")
    };
    for status in routers.iter().filter(|status| status.connected) {
        let name = &status.router.name;
        missing.remove(name);
        finding.pass(format!("router/{name}"), "the router works again");
        if let Some(fault) = gravest_fault(status.clone(), &absent_hosts) {
            finding.fail(format!("router/{name}/faulty"), note(name, fault));
        }
    }

    for name in missing {
        finding.skip(format!("router/{name}"));
        if !absent_hosts.contains(name.as_str()) {
            let summary = format!("the router {name} does not answer; run `mezzo doctor` there");
            finding.fail(format!("router/{name}/silent"), note(name, summary));
        }
    }
    Some(vec![finding])
}

fn gravest_fault(mut status: RouterStatus, absent_hosts: &BTreeSet<&str>) -> Option<String> {
    status.broken_paths.retain(|path| !absent_hosts.contains(path.host.as_str()));
    if let Some(PathSummary { message, remedy, .. }) = gravest_broken_path(&[&status]) {
        return Some(format!("{message}; {remedy}"));
    }

    let name = &status.router.name;
    if let Some(problem) = status.problems.first() {
        return Some(format!("the router {name} reports: {problem}"));
    }
    let overload = status.overloads.first()?;
    Some(format!("the router {name} {}; {OVERLOAD_REMEDY}", overload.message))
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
    use mezzo_sdk::v1::master::{ListMastersResponse, MasterStatus};

    use super::*;
    use crate::machines::Machines;
    use crate::survey::Verdict;
    use crate::{Level, Survey};

    #[test]
    fn unlisted_router_is_lost_while_its_machine_is_a_member() {
        let check = |expected: Option<&[String]>, absent_host: &str| {
            let silent = MasterStatus { address: absent_host.to_owned(), ..Default::default() };
            let masters = &ListMastersResponse { masters: vec![silent], ..Default::default() };
            let machines =
                Machines { masters, agents: &Default::default(), drained: &BTreeSet::new() };
            let routers = Some(Routers { listed: &[], expected });
            Survey::of(&Facts { machines: Some(machines), routers, ..Facts::default() })
        };
        let key = "router/r/silent";
        let members = ["r".to_owned()];

        assert_eq!(check(Some(&members), "other").faulty_keys(), ["machine/other", key]);
        assert_eq!(check(Some(&members), "r").verdict(key), &Verdict::Unknown);
        assert_eq!(check(None, "other").verdict(key), &Verdict::Unknown);
        assert!(matches!(check(Some(&[]), "other").verdict(key), Verdict::Healthy(_)));
    }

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
