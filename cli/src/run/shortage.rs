//! Builds the warning for tasks that fit no offer: the requested and the offered resources.

use std::collections::BTreeMap;

use mezzo_sdk::v1::Offer;
use mezzo_sdk::{Demand, OfferCapacity};

/// Maximum number of agents listed by name; the rest are counted.
const LISTED_AGENTS_MAX: usize = 8;

/// For each agent, the latest offer that was too small for a task.
#[derive(Debug, Default)]
pub(crate) struct Shortage {
    offers_by_host: BTreeMap<String, String>,
}

impl Shortage {
    /// Records a declined offer.
    pub(crate) fn record(&mut self, offer: &Offer) {
        let capacity = OfferCapacity::of(offer);
        let mut text = format_amounts(
            capacity.scalar("cpus"),
            capacity.scalar("mem"),
            capacity.scalar("disk"),
            usize::try_from(capacity.ports()).unwrap_or(usize::MAX),
            capacity.scalar("gpus"),
        );
        if text.is_empty() {
            text = "nothing usable".to_owned();
        }
        self.offers_by_host.insert(offer.hostname.clone(), text);
    }

    pub(crate) fn clear(&mut self) {
        self.offers_by_host.clear();
    }

    /// Returns the warning text.
    pub(crate) fn explain(&self, waiting_count: usize, demand: Demand) -> String {
        let Demand { cpus, mem_mb, disk_mb, ports, gpus } = demand;
        let requested = format_amounts(cpus, mem_mb, disk_mb, ports, f64::from(gpus));
        let tasks = match waiting_count {
            1 => "a task is waiting".to_owned(),
            count => format!("{count} tasks are waiting"),
        };
        let mut text = format!("{tasks} for an offer with {requested}; ");
        if self.offers_by_host.is_empty() {
            text.push_str("no offers so far: `mezzo agents` shows the free resources");
            return text;
        }
        text.push_str("offers so far:");
        for (hostname, amounts) in self.offers_by_host.iter().take(LISTED_AGENTS_MAX) {
            text.push_str(&format!("\n  {hostname}: {amounts}"));
        }
        if self.offers_by_host.len() > LISTED_AGENTS_MAX {
            text.push_str(&format!(
                "\n  and insufficient offers from {} more agents",
                self.offers_by_host.len() - LISTED_AGENTS_MAX
            ));
        }
        text
    }
}

/// Formats the non-zero amounts: `cpus:0.5; mem:64; ports:2`.
fn format_amounts(cpus: f64, mem_mb: f64, disk_mb: f64, ports: usize, gpus: f64) -> String {
    let mut parts = Vec::new();
    for (name, amount) in [("cpus", cpus), ("mem", mem_mb), ("disk", disk_mb), ("gpus", gpus)] {
        if amount > 0.0 {
            parts.push(format!("{name}:{amount}"));
        }
    }
    if ports > 0 {
        parts.push(format!("ports:{ports}"));
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1;

    use super::*;

    fn offer(hostname: &str, cpus: f64) -> Offer {
        Offer {
            hostname: hostname.to_owned(),
            resources: vec![v1::Resource {
                name: "cpus".to_owned(),
                scalar: Some(v1::value::Scalar { value: cpus }),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    const DEMAND: Demand = Demand { cpus: 8.0, mem_mb: 64.0, disk_mb: 0.0, ports: 1, gpus: 0 };

    #[test]
    fn lists_requested_and_offered_resources() {
        let mut shortage = Shortage::default();
        assert_eq!(
            shortage.explain(1, DEMAND),
            "a task is waiting for an offer with cpus:8; mem:64; ports:1; no offers so far: `mezzo \
             agents` shows the free resources"
        );
        shortage.record(&offer("node2", 2.0));
        shortage.record(&offer("node1", 1.0));
        shortage.record(&offer("node2", 0.5));
        assert_eq!(
            shortage.explain(3, DEMAND),
            "3 tasks are waiting for an offer with cpus:8; mem:64; ports:1; offers so far:\n  node1: \
             cpus:1\n  node2: cpus:0.5"
        );
    }

    #[test]
    fn truncates_long_agent_list() {
        let mut shortage = Shortage::default();
        for n in 0..20 {
            shortage.record(&offer(&format!("node{n:02}"), 1.0));
        }
        assert!(
            shortage.explain(1, DEMAND).ends_with("and insufficient offers from 12 more agents")
        );
    }
}
