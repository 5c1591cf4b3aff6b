//! Describes the faults of the tunnel between agents.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_journal::Subject;
use mezzo_sdk::v1::master::broken_path::Fault;
use mezzo_sdk::v1::master::{BrokenPath, GetNetworkRequest, GetNetworkResponse};
use mezzo_sdk::{Master, OperatorError};

use crate::{Check, Facts, Finding};

pub const CHECK: Check = Check("tunnel");

pub const MTU_REMEDY: &str = "lower the MTU of the interface that has the agent's address to the MTU of the path \
     (`ip link set INTERFACE mtu BYTES`); the tunnels of all machines follow";

/// Maximum number of paths in one message.
const NAMED_MAX: usize = 5;

/// The paths that have the same fault.
#[derive(Debug)]
pub struct BrokenPaths {
    fault: Fault,
    problem: &'static str,
    /// Phrases such as `from a to b`.
    paths: BTreeSet<String>,
    pub remedy: String,
}

impl BrokenPaths {
    /// Groups the paths by their fault, and merges the reports from the two ends of a path.
    pub fn of(network: &GetNetworkResponse) -> Vec<Self> {
        let port = network.settings.as_ref().map_or(0, |settings| settings.port);
        let one_way = network.broken_paths.iter().filter(|path| path.fault() == Fault::OneWay);
        let one_way = BTreeSet::from_iter(one_way.map(|path| (&path.reporter, &path.peer)));

        let mut groups = BTreeMap::new();
        for path in &network.broken_paths {
            let BrokenPath { reporter, peer, .. } = path;
            let fault = path.fault();
            let phrase = match fault {
                Fault::OneWay => format!("from {reporter} to {peer}"),
                Fault::Silent if one_way.contains(&(peer, reporter)) => continue,
                _ => format!("between {} and {}", reporter.min(peer), reporter.max(peer)),
            };
            groups.entry(fault).or_insert_with(|| Self::new(fault, port)).paths.insert(phrase);
        }
        groups.into_values().collect()
    }

    fn new(fault: Fault, port: u32) -> Self {
        let (problem, remedy) = match fault {
            Fault::Silent | Fault::Unknown => (
                "the tunnel is blocked",
                format!("open UDP port {port} between all agents, in both directions"),
            ),
            Fault::OneWay => (
                "the tunnel is blocked in one direction,",
                format!("open UDP port {port} in that direction too"),
            ),
            Fault::Mtu => ("the tunnel loses full-sized packets", MTU_REMEDY.to_owned()),
        };
        Self { fault, problem, paths: BTreeSet::new(), remedy }
    }

    /// Returns a sentence that names the first paths.
    pub fn message(&self) -> String {
        let named = Vec::from_iter(self.paths.iter().take(NAMED_MAX).map(String::as_str));
        let more = if self.paths.len() > NAMED_MAX { ", and on more paths" } else { "" };
        format!("{} {}{more}", self.problem, named.join(", "))
    }
}

/// Asks the leader, which leaves out the paths to agents that do not answer.
pub async fn fetch(master: &Master) -> Result<Vec<BrokenPaths>, OperatorError> {
    let request = GetNetworkRequest { names: Vec::new(), details: true };
    Ok(BrokenPaths::of(&master.cluster_network(request).await?))
}

/// Finds one problem for each kind of fault, because one firewall can break thousands of paths.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let findings = facts.broken_paths?.iter().map(|paths| {
        let key = format!("tunnel/{}", paths.fault.as_str_name());
        let finding = CHECK.error(paths.message(), &paths.remedy);
        finding.into_problem(&key, Subject::cluster("tunnel"), "mezzo cluster network")
    });
    Some(findings.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_each_path_once_with_its_most_exact_fault() {
        let reports = [
            ("b", "a", Fault::Silent),
            ("a", "b", Fault::OneWay),
            ("d", "c", Fault::Silent),
            ("d", "e", Fault::Silent),
            ("f", "g", Fault::Mtu),
            ("g", "f", Fault::Mtu),
        ];
        let paths = reports.map(|(reporter, peer, fault)| BrokenPath {
            reporter: reporter.to_owned(),
            peer: peer.to_owned(),
            fault: fault.into(),
        });

        let network = GetNetworkResponse { broken_paths: paths.into(), ..Default::default() };
        let messages = Vec::from_iter(BrokenPaths::of(&network).iter().map(BrokenPaths::message));
        let expected = [
            "the tunnel is blocked between c and d, between d and e",
            "the tunnel is blocked in one direction, from a to b",
            "the tunnel loses full-sized packets between f and g",
        ];
        assert_eq!(messages, expected);
    }
}
