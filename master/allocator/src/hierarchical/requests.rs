//! Decides requests for specific resources by the rules of an allocation pass.
//!
//! Shares and quotas span agents, so the decision for one agent depends on the rest of the request.
//! A [`Trial`] therefore applies the request step by step to copies of the affected shares and
//! quotas.

use mezzo_types::{AgentId, FrameworkId, OfferId, Resources};

use super::HierarchicalAllocator;
use super::amounts::Amounts;
use super::preferences::Preferences;
use super::quotas::{Quotas, open_amounts};
use super::roles::{NodeId, TrialOrder};
use crate::{AgentRequest, Conflict, Obstacle, OutstandingOffer};

impl HierarchicalAllocator {
    pub(super) fn try_requests(
        &self,
        framework: &FrameworkId,
        role: &str,
        requests: &[AgentRequest<'_>],
    ) -> Result<Vec<OfferId>, Vec<(AgentId, Conflict)>> {
        let (Some(client), Some(state)) =
            (self.tree.find(framework, role), self.frameworks.get(framework))
        else {
            return Err(requests
                .iter()
                .map(|request| (request.agent.clone(), Conflict::Unavailable))
                .collect());
        };

        let preferences = Preferences::new(&state.options, role, &self.minimum, &self.tree.policy);
        let holders = requests.iter().flat_map(|request| &request.offers).map(|offer| offer.role);
        let quotas =
            self.quotas.excerpt(holders.chain([role]).map(|role| self.tree.quota_role(role)));
        let order = TrialOrder::new(&self.tree);
        let mut trial = Trial {
            allocator: self,
            framework,
            role,
            client,
            preferences,
            order,
            quotas,
            rescinded: Vec::new(),
        };

        // The caller's final share must be known before the caller is compared with any holder.
        let obtained =
            Vec::from_iter(requests.iter().map(|request| trial.take_own_offers(request)));
        let mut conflicts = Vec::new();
        for (request, obtained) in requests.iter().zip(obtained) {
            if let Err(conflict) = trial.fit(request, obtained) {
                conflicts.push((request.agent.clone(), conflict));
            }
        }
        if conflicts.is_empty() { Ok(trial.rescinded) } else { Err(conflicts) }
    }

    pub(super) fn usable_part(
        &self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) -> Option<Resources> {
        let agent = self.agents.get(*self.agent_numbers.get(agent)?)?;
        let options = &self.frameworks.get(framework)?.options;

        let mut unusable = None::<Resources>;
        for role in &options.roles {
            let preferences = Preferences::new(options, role, &self.minimum, &self.tree.policy);
            if self.capability_obstacle(agent, &preferences).is_some() || !preferences.allows(agent)
            {
                continue;
            }

            let rest = unusable
                .as_ref()
                .unwrap_or(resources)
                .filter(|resource| !preferences.can_use(role, resource));
            if unusable.insert(rest).is_empty() {
                break;
            }
        }
        Some(resources.without(&unusable?))
    }
}

struct Trial<'a> {
    allocator: &'a HierarchicalAllocator,
    framework: &'a FrameworkId,
    role: &'a str,
    client: NodeId,
    preferences: Preferences,
    order: TrialOrder<'a>,
    quotas: Quotas,
    rescinded: Vec<OfferId>,
}

impl Trial<'_> {
    /// Adds the request to the caller's share, and rescinds the caller's offers that cover it.
    /// Returns their resources.
    fn take_own_offers(&mut self, request: &AgentRequest<'_>) -> Resources {
        let wanted = request.resources.non_shared();
        let mut obtained = Resources::new();
        for offer in &request.offers {
            if self.is_own(offer)
                && !common(&wanted.without(&obtained), &offer.resources).is_empty()
            {
                self.rescind(offer);
                obtained += &offer.resources.non_shared();
            }
        }

        self.order.charge(self.client, &Amounts::from(&wanted));
        self.order.discharge(self.client, &Amounts::from(&obtained));
        obtained
    }

    /// An offer to the framework in another role belongs to that role's share.
    fn is_own(&self, offer: &OutstandingOffer<'_>) -> bool {
        offer.framework == self.framework && offer.role == self.role
    }

    /// Completes `obtained` with free resources, and then with the offers of other clients.
    fn fit(&mut self, request: &AgentRequest<'_>, mut obtained: Resources) -> Result<(), Conflict> {
        obtained += self.check_agent(request)?;
        let wanted = request.resources.non_shared();
        let quota_role = self.allocator.tree.quota_role(self.role);

        let mut offers = request.offers.iter();
        let mut was_outranked = false;
        loop {
            let allowance = self.quotas.allowance(quota_role, &common(&wanted, &obtained));
            let missing = wanted.without(&allowance.resources);
            if missing.is_empty() {
                let open = open_amounts(&wanted);
                self.quotas.charge(quota_role, &open);
                self.quotas.change_free(&open, &Amounts::default());
                return Ok(());
            }

            let helps = |offer: &&OutstandingOffer<'_>| {
                !self.is_own(offer) && !common(&missing, &offer.resources).is_empty()
            };
            match offers.find(helps) {
                Some(offer) if self.take_foreign_offer(offer, &missing) => {
                    obtained += &offer.resources;
                }
                Some(_) => was_outranked = true,
                None if allowance.by_limit => return Err(Conflict::Obstacle(Obstacle::Limit)),
                None if was_outranked => return Err(Conflict::FairShare),
                None => return Err(Conflict::Obstacle(Obstacle::Headroom)),
            }
        }
    }

    /// Applies the rules that do not depend on shares or quotas. Returns the agent's free
    /// resources.
    fn check_agent(&self, request: &AgentRequest<'_>) -> Result<&Resources, Conflict> {
        let allocator = self.allocator;
        let number = *allocator.agent_numbers.get(request.agent).ok_or(Conflict::Unavailable)?;
        let agent = allocator
            .agents
            .get(number)
            .filter(|agent| agent.active)
            .ok_or(Conflict::Unavailable)?;

        if let Some(obstacle) = allocator.capability_obstacle(agent, &self.preferences) {
            return Err(Conflict::Obstacle(obstacle));
        }
        if !self.preferences.allows(agent) {
            return Err(Conflict::Obstacle(Obstacle::Constraints));
        }
        if allocator.policy_excludes(self.client, agent, &request.resources) {
            return Err(Conflict::Obstacle(Obstacle::Policy));
        }
        if let Some(hold) = allocator.hold_on(number).filter(|hold| hold.id.client != self.client)
            && request.resources.iter().any(|resource| hold.withholds(resource))
        {
            return Err(Conflict::Obstacle(Obstacle::HeldBack));
        }

        let free = &agent.free().resources;
        let unused: Resources =
            request.offers.iter().map(|offer| &offer.resources).chain([free]).sum();
        let unused = unused.filter(|resource| self.preferences.can_use(self.role, resource));
        // Any number of tasks may use a shared volume, and `iter` yields it once.
        let wanted = Resources::from_unsorted(request.resources.iter());
        if unused.contains(&wanted) {
            Ok(free)
        } else {
            Err(Conflict::Insufficient { wanted, unused })
        }
    }

    /// Rescinds the offer if the caller would precede its holder afterwards. The holder's share
    /// drops only by the part that the caller takes, because the rest is offered again.
    fn take_foreign_offer(&mut self, offer: &OutstandingOffer<'_>, missing: &Resources) -> bool {
        let Some(holder) = self.allocator.tree.find(offer.framework, offer.role) else {
            return false;
        };

        let taken = Amounts::from(&common(missing, &offer.resources));
        self.order.discharge(holder, &taken);
        let precedes = self.order.precedes(self.client, holder, &self.quotas);
        if precedes {
            self.rescind(offer);
        } else {
            self.order.charge(holder, &taken);
        }
        precedes
    }

    fn rescind(&mut self, offer: &OutstandingOffer<'_>) {
        let open = open_amounts(&offer.resources);
        self.quotas.discharge(self.allocator.tree.quota_role(offer.role), &open);
        self.quotas.change_free(&Amounts::default(), &open);
        self.rescinded.push(offer.id.clone());
    }
}

/// Returns the part of `wanted` that `available` contains.
fn common(wanted: &Resources, available: &Resources) -> Resources {
    wanted.without(&wanted.without(available))
}
