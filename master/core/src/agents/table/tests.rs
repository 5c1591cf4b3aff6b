//! Tests of agent state changes, and of the invariant check with deliberately corrupted indexes.

use mezzo_proto::v1;
use mezzo_types::Resources;

use super::*;

const NOW: Now = Now { mono_ns: 1, unix_ns: 1 };

fn agent() -> Agent {
    let info = v1::AgentInfo::default();
    Agent::new(AgentId::from("a"), info, Resources::default(), &[], None)
}

/// Checks the indexes, and returns the numbers of connected, disconnected, unreachable and
/// recovered agents.
fn states(agents: &Agents) -> [usize; 4] {
    assert_eq!(agents.check(), Ok(()));
    let AgentCounts { connected, disconnected, unreachable, .. } = agents.counts();
    [connected, disconnected, unreachable, agents.recovered().len()]
}

#[test]
fn agent_is_in_one_state_at_a_time() {
    let mut agents = Agents::default();
    let id = AgentId::from("a");
    agents.insert_recovered(NOW, agent());
    assert_eq!(states(&agents), [0, 0, 0, 1]);

    assert!(agents.schedule_removal(&id));
    assert!(!agents.schedule_removal(&id), "the agent is already queued");
    assert_eq!(agents.next_removal(), Some(id.clone()));
    agents.mark_unreachable(NOW, &id);
    assert_eq!(states(&agents), [0, 0, 1, 0]);

    agents.remove(&id);
    agents.insert_connected(NOW, LinkId(7), agent());
    assert_eq!(states(&agents), [1, 0, 0, 0]);
    assert_eq!(agents.of_link(LinkId(7)), Some(&id));

    assert_eq!(agents.disconnect(NOW, &id), Some(LinkId(7)));
    assert_eq!(states(&agents), [0, 1, 0, 0]);

    agents.remove(&id);
    agents.ban(id, 1);
    assert_eq!(states(&agents), [0, 0, 0, 0]);
}

#[test]
fn check_finds_each_broken_index() {
    let assert_detected = |break_index: fn(&mut Agents), expected_text: &str| {
        let mut agents = Agents::default();
        agents.insert_connected(NOW, LinkId(7), agent());
        assert_eq!(agents.check(), Ok(()));
        break_index(&mut agents);
        let violation = agents.check().expect_err(expected_text);
        assert!(violation.detail.contains(expected_text), "{violation}");
    };

    assert_detected(|agents| agents.by_link.clear(), "agent connections");
    assert_detected(|agents| _ = agents.unreachable.insert((1, "a".into())), "unreachable");
    assert_detected(|agents| _ = agents.recovered.insert("a".into()), "listed as awaited");
    assert_detected(|agents| _ = agents.gone.insert("a".into(), 1), "still in the agent table");
    assert_detected(|agents| _ = agents.gone.insert("b".into(), 1), "index of gone agents");
    assert_detected(|agents| agents.budgets = AgentBudgets::default(), "no memory budget");
}
