//! A simple allocator that the tests compare with the real one. For each offer, it scans all roles
//! and frameworks for the smallest share. It uses exact fractions, and caches nothing.

use std::cmp::Ordering;

use super::*;

/// The dominant share divided by the weight, as (numerator, denominator).
type Fraction = (u128, u128);

#[derive(Default)]
pub(super) struct Reference {
    pub(super) weights: BTreeMap<String, u32>,
    /// All clients, as (role, framework).
    pub(super) clients: BTreeSet<(String, String)>,
    /// Agents in order of arrival, as (id, total, free).
    agents: Vec<(String, Resources, Resources)>,
    held: BTreeMap<(String, String), Resources>,
    offer_counts: BTreeMap<(String, String), u64>,
}

impl Reference {
    pub(super) fn add_agent(&mut self, id: &str, total: Resources) {
        self.agents.push((id.to_owned(), total.clone(), total));
    }

    pub(super) fn recover(
        &mut self,
        role: &str,
        framework: &str,
        agent: &str,
        resources: &Resources,
    ) {
        let client = (role.to_owned(), framework.to_owned());
        let held = self.held.get_mut(&client).unwrap();
        *held = held.checked_sub(resources).unwrap();
        let found = self.agents.iter_mut().find(|(id, _, _)| id == agent).unwrap();
        found.2 += resources;
    }

    /// Allocates the agent's free resources. Returns the allocation in the format of [`line`].
    pub(super) fn offer(&mut self, agent: &str) -> Option<String> {
        let index = self.agents.iter().position(|(id, _, _)| id == agent)?;
        let free = self.agents[index].2.clone();
        let minimum = AllocatorConfig::default().min_allocatable;
        if !minimum.iter().any(|alternative| free.quantities().contains(alternative)) {
            return None;
        }

        let (role, framework) = self.next_client("")?;
        let line = format!("{framework} {role} {agent} {free}");
        self.agents[index].2 = Resources::new();
        *self.held.entry((role.clone(), framework.clone())).or_default() += free;
        *self.offer_counts.entry((role, framework)).or_default() += 1;
        Some(line)
    }

    /// Allocates the free resources of all agents.
    pub(super) fn offer_all(&mut self) -> Vec<String> {
        let agents = Vec::from_iter(self.agents.iter().map(|(id, _, _)| id.clone()));
        agents.iter().filter_map(|agent| self.offer(agent)).collect()
    }

    /// Returns the next client (a framework in a role) to serve below the role `parent`, which is
    /// empty for the root.
    fn next_client(&self, parent: &str) -> Option<(String, String)> {
        let relative_path = |role: &str| match parent {
            "" => Some(role.to_owned()),
            _ => Some(role.strip_prefix(parent)?.strip_prefix('/')?.to_owned()),
        };
        let mut children = BTreeSet::new();
        for (role, _) in &self.clients {
            if let Some(rest) = relative_path(role) {
                children.insert(rest.split('/').next().unwrap().to_owned());
            }
        }
        let own_clients = Vec::from_iter(self.clients.iter().filter(|(role, _)| role == parent));
        if !own_clients.is_empty() {
            children.insert(".".to_owned());
        }

        let path = |child: &String| match parent {
            "" => child.clone(),
            _ => format!("{parent}/{child}"),
        };
        let is_within = |child: &String, role: &str| match child.as_str() {
            "." => role == parent,
            _ => role == path(child) || role.starts_with(&format!("{}/", path(child))),
        };
        let rank = |child: &String| {
            let weight = self.weights.get(&path(child)).copied().unwrap_or(1);
            let share = self.share(weight, |(role, _)| is_within(child, role));
            (share, self.offer_count(|(role, _)| is_within(child, role)))
        };
        let first = children.into_iter().map(|child| (rank(&child), child)).min_by(compare)?;
        if first.1 != "." {
            return self.next_client(&path(&first.1));
        }

        let rank = |framework: &String| {
            let is_client =
                |client: &(String, String)| client.0 == parent && client.1 == *framework;
            (self.share(1, is_client), self.offer_count(is_client))
        };
        let ranked =
            own_clients.into_iter().map(|(_, framework)| (rank(framework), framework.clone()));
        ranked.min_by(compare).map(|(_, framework)| (parent.to_owned(), framework))
    }

    fn offer_count(&self, selects: impl Fn(&(String, String)) -> bool) -> u64 {
        self.offer_counts
            .iter()
            .filter(|(client, _)| selects(client))
            .map(|(_, times)| *times)
            .sum()
    }

    fn share(&self, weight: u32, selects: impl Fn(&(String, String)) -> bool) -> Fraction {
        let total: Resources = self.agents.iter().map(|(_, total, _)| total).sum();
        let held: Resources =
            self.held.iter().filter(|(client, _)| selects(client)).map(|(_, held)| held).sum();
        let thousandths = |scalar: Scalar| u128::try_from(scalar.thousandths()).unwrap();

        let mut largest = (0, 1);
        for (name, amount) in held.quantities().iter() {
            let weighted_total = thousandths(total.quantities().get(name)) * u128::from(weight);
            let fraction = (thousandths(amount), weighted_total);
            if compare_fractions(fraction, largest).is_gt() {
                largest = fraction;
            }
        }
        largest
    }
}

fn compare(a: &((Fraction, u64), String), b: &((Fraction, u64), String)) -> Ordering {
    let shares = compare_fractions(a.0.0, b.0.0);
    shares.then(a.0.1.cmp(&b.0.1)).then(a.1.cmp(&b.1))
}

fn compare_fractions(a: Fraction, b: Fraction) -> Ordering {
    (a.0 * b.1).cmp(&(b.0 * a.1))
}
