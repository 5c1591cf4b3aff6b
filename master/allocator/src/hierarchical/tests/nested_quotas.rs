//! Quotas on several levels of the role tree.

use mezzo_types::is_same_or_subrole;
use proptest::prelude::*;

use super::quotas::quota;
use super::*;

#[test]
fn offer_leaves_room_below_parent_limit_for_sibling_guarantee() {
    let mut a = allocator();
    a.add_framework(at_ms(0), &"f".into(), in_roles(&["eng/batch"]));
    a.set_quota(at_ms(0), "eng/web", quota(Some(4), None));
    a.set_quota(at_ms(0), "eng", quota(Some(4), Some(6)));
    add_agent(&mut a, at_ms(0), "s1", cpus_mem(20, 0));
    assert_eq!(allocate(&mut a, at_ms(0)), ["f eng/batch s1 cpus:2"]);
    // The guarantees of parent and sub-role are the same four CPUs.
    a.add_framework(at_ms(10), &"g".into(), in_roles(&["ops"]));
    assert_eq!(allocate(&mut a, at_ms(10)), ["g ops s1 cpus:14"]);
    a.add_framework(at_ms(20), &"h".into(), in_roles(&["eng/web/shop"]));
    assert_eq!(allocate(&mut a, at_ms(20)), ["h eng/web/shop s1 cpus:4"]);
}

const ROLES: [&str; 6] = ["a", "a/x", "a/x/1", "a/x/2", "a/y", "b"];

/// The rules of nested quotas, written from their definition. Amounts are whole CPUs.
#[derive(Clone, Default)]
struct Model {
    quotas: BTreeMap<&'static str, (Option<u32>, Option<u32>)>,
    held: Vec<(String, i64)>,
}

impl Model {
    const CPUS: i64 = 12;

    fn consumed(&self, role: &str) -> i64 {
        let is_within = |other: &str| role.is_empty() || is_same_or_subrole(other, role);
        self.held.iter().filter(|(other, _)| is_within(other)).map(|(_, cpus)| cpus).sum()
    }

    fn unmet_below(&self, parent: &str) -> i64 {
        let children =
            ROLES.iter().filter(|role| role.rsplit_once('/').unwrap_or_default().0 == parent);
        let unmet = children.map(|role| {
            let guarantee = self.quotas.get(role).and_then(|quota| quota.0).unwrap_or(0);
            (i64::from(guarantee) - self.consumed(role)).max(self.unmet_below(role))
        });
        unmet.sum()
    }

    /// Allocates the CPUs, and returns whether that respected all rules. The cluster is the role ""
    /// with a limit.
    fn allocate(&mut self, role: &str, cpus: i64) -> bool {
        let before = self.clone();
        self.held.push((role.to_owned(), cpus));
        let limits =
            self.quotas.iter().filter_map(|(role, quota)| Some((*role, i64::from(quota.1?))));
        limits.chain([("", Self::CPUS)]).all(|(role, limit)| {
            let promised = |model: &Model| model.consumed(role) + model.unmet_below(role);
            self.consumed(role) <= limit.max(before.consumed(role))
                && promised(self) <= limit.max(promised(&before))
        })
    }
}

proptest! {
    #[test]
    fn offers_exactly_what_nested_quotas_allow(
        subscribed in prop::sample::subsequence(&ROLES[..], 1..4),
        steps in prop::collection::vec(
            (0..2 * ROLES.len(), prop::option::of(1..6u32), prop::option::of(0..9u32)),
            1..30,
        ),
    ) {
        let mut a = allocator();
        let mut model = Model::default();
        let mut given = Vec::<Allocation>::new();
        a.add_framework(at_ms(0), &"f".into(), in_roles(&subscribed));
        for agent in ["s1", "s2", "s3"] {
            add_agent(&mut a, at_ms(0), agent, cpus_mem(4, 0));
        }

        let mut ms = 0;
        for (index, guarantee, limit) in steps {
            if let Some(role) = ROLES.get(index) {
                a.set_quota(at_ms(ms), role, quota(guarantee, limit));
                model.quotas.insert(role, (guarantee, limit));
            } else if !given.is_empty() {
                model.held.remove(index % given.len());
                let ended = given.remove(index % given.len());
                a.recover(at_ms(ms), &ended.framework, &ended.agent, &ended.resources, None);
            }

            while a.poll_timeout().is_some() {
                ms += 10;
                for offer in a.allocate(at_ms(ms)) {
                    let cpus = offer.resources.cpus().thousandths() / 1000;
                    prop_assert!(model.allocate(&offer.role, cpus), "{}", line(&offer));
                    given.push(offer);
                }
            }

            a.check_invariants().unwrap();
            for role in &subscribed {
                prop_assert!(!model.clone().allocate(role, 1), "{role} could have another CPU");
            }
        }
    }
}
