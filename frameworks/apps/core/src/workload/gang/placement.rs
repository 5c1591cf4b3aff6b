//! The places of a gang's ranks in one set of offers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use mezzo_apps_model::App;
use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::{AgentProfile, Allocation, Crowding, Demand, Mismatch, Operator, Placement};
use mezzo_types::AgentId;

use crate::offer::Offer;
use crate::{Instance, calls};

/// The suitability of an agent that may run ranks. Lower values are better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rating {
    /// Agents with a lower penalty are filled first.
    pub penalty: (u32, bool),
    /// Number of instances of all apps on the agent, which decides between equally crowded agents.
    pub load: usize,
}

/// An offer whose agent may run ranks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RatedOffer {
    rating: Rating,
    /// Position in the set of offers.
    position: usize,
}

/// As many ranks as fit. The plan works on copies of the offers, so dropping it changes nothing.
#[derive(Default)]
pub(crate) struct GangPlan {
    /// The position of each rank's offer, with the rank's resources.
    ranks: Vec<(usize, Allocation)>,
    /// The offers that were tried, without the resources of their ranks.
    remainders: BTreeMap<usize, Offer>,
    /// The offers that take no further rank.
    rejections: Vec<(usize, Vec<Mismatch>)>,
}

impl GangPlan {
    /// Spreads up to `size` ranks of `app` over the offers that a COMMIT may use, and that `rate`
    /// accepts.
    pub fn new(
        app: &App,
        size: u32,
        offers: &[Offer],
        rate: impl Fn(&Offer) -> Result<Rating, Vec<Mismatch>>,
    ) -> GangPlan {
        let mut candidates = Vec::new();
        let mut unsuited = Vec::new();
        for (position, offer) in offers.iter().enumerate().filter(|(_, offer)| offer.is_unused()) {
            match rate(offer) {
                Ok(rating) => candidates.push(RatedOffer { rating, position }),
                Err(mismatches) => unsuited.push((position, mismatches)),
            }
        }

        let mut plan = GangPlan::best(app, size, offers, candidates);

        // These mismatches are about a further rank, beside tasks that exist only in the plan.
        let used = BTreeSet::from_iter(plan.ranks.iter().map(|(position, _)| *position));
        for (position, mismatches) in &mut plan.rejections {
            if used.contains(position) {
                *mismatches = vec![Mismatch::Policy("room for only a part of the gang")];
            }
        }
        plan.rejections.extend(unsuited);
        plan
    }

    /// Returns the first whole plan within a group of agents, or else the largest plan.
    fn best(app: &App, size: u32, offers: &[Offer], candidates: Vec<RatedOffer>) -> GangPlan {
        let mut groups = tied_groups(app, candidates, |member| offers[member.position].agent());
        groups.sort_by_cached_key(|group| group.iter().map(|member| member.rating.penalty).max());

        let mut best = GangPlan::default();
        for group in groups {
            let plan = GangPlan::spread(app, size, offers, group);
            if plan.size() == size {
                return plan;
            }
            if plan.size() >= best.size() {
                best = plan;
            }
        }
        best
    }

    /// Places each rank on the least crowded offer that fits.
    fn spread(app: &App, size: u32, offers: &[Offer], candidates: Vec<RatedOffer>) -> GangPlan {
        let demand = app.demand();
        let mut placement = Placement::new(app.plain_constraints());
        let entry = |candidate: RatedOffer, crowding: Crowding| {
            Reverse((candidate.rating.penalty, crowding, candidate))
        };
        let entries = candidates.into_iter().map(|candidate| entry(candidate, Crowding::default()));
        let mut queue = BinaryHeap::from_iter(entries);

        let mut plan = GangPlan::default();
        while plan.size() < size
            && let Some(Reverse((_, queued, candidate))) = queue.pop()
        {
            let position = candidate.position;
            let agent = offers[position].agent();

            // Crowding only grows, so it is enough to correct an entry when it reaches the front.
            if placement.crowding(agent) == queued {
                if let Err(mismatches) = plan.add_rank(position, offers, &placement, &demand, size)
                {
                    plan.rejections.push((position, mismatches));
                    continue;
                }
                placement.add(agent);
            }
            queue.push(entry(candidate, placement.crowding(agent)));
        }
        plan
    }

    fn add_rank(
        &mut self,
        position: usize,
        offers: &[Offer],
        placement: &Placement,
        demand: &Demand,
        size: u32,
    ) -> Result<(), Vec<Mismatch>> {
        let violations = placement.check(offers[position].agent(), size);
        if !violations.is_empty() {
            return Err(violations);
        }

        let offer = self.remainders.entry(position).or_insert_with(|| offers[position].clone());
        self.ranks.push((position, offer.take_for_gang(demand)?));
        Ok(())
    }

    /// Returns the number of ranks that have a place.
    pub fn size(&self) -> u32 {
        self.ranks.len() as u32
    }

    /// Returns the agent of each rank that has a place.
    pub fn agents<'a>(&self, offers: &'a [Offer]) -> impl Iterator<Item = &'a AgentId> {
        self.ranks.iter().map(move |(position, _)| &offers[*position].agent().id)
    }

    pub fn into_rejections(self) -> Vec<(usize, Vec<Mismatch>)> {
        self.rejections
    }

    /// Takes the resources out of the offers. Returns the position of each rank's offer, and the
    /// rank's resources. The ranks of one agent are consecutive, because neighbours talk most.
    pub fn apply(mut self, offers: &mut [Offer]) -> Vec<(usize, Allocation)> {
        for (position, remainder) in self.remainders {
            offers[position] = remainder;
        }
        self.ranks.sort_by_key(|(position, _)| *position);
        self.ranks
    }
}

/// Returns the COMMIT with the launches of the `used` offers. It has the id of the `first` rank.
pub(crate) fn commit(first: &Instance, offers: &mut [Offer], used: BTreeSet<usize>) -> Call {
    let mut launches: BTreeMap<AgentId, Vec<_>> = BTreeMap::new();
    for position in used {
        let offer = &mut offers[position];
        launches.entry(offer.agent().id.clone()).or_default().extend(offer.commit());
    }
    calls::commit(first.id.to_string(), first.app.role.clone(), launches)
}

/// Divides `members` into the groups whose agents may share a gang, and keeps their order.
///
/// `CLUSTER` without a value ties all ranks to the first rank's value. Each value needs its own
/// try, or the first rank could bind the gang to a rack that is too small.
pub(crate) fn tied_groups<'a, T>(
    app: &App,
    members: impl IntoIterator<Item = T>,
    agent_of: impl Fn(&T) -> &'a AgentProfile,
) -> Vec<Vec<T>> {
    let mut ties = app.plain_constraints();
    ties.retain(|constraint| *constraint.operator() == Operator::Cluster(None));

    let mut positions = BTreeMap::new();
    let mut groups: Vec<Vec<T>> = Vec::new();
    for member in members {
        let agent = agent_of(&member);
        let values = Vec::from_iter(ties.iter().map(|tie| agent.field(tie.field())));
        let position = *positions.entry(values).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[position].push(member);
    }
    groups
}
