//! Reports of the machine's problems.

use mezzo_proto::internal::v1::{Registered, agent_to_master, master_to_agent};
use mezzo_types::{AgentProblems, ProblemKind};

use super::{LINK, TERM, World};
use crate::{Effect, Input};

#[test]
fn master_learns_of_changes_before_during_and_after_registration() {
    let mut world = World::new();
    let mut full = AgentProblems::default();
    full.set(ProblemKind::Disk, Some("free some space"));
    world.handle(Input::Problems(full.clone()));
    world.handle(Input::LinkUp { link: LINK });
    let Some(Effect::Send { message, .. }) = world.effects.pop() else { panic!("no message") };
    let Some(agent_to_master::Message::Register(register)) = message.message else {
        panic!("no registration")
    };
    assert_eq!(register.problems, full.to_proto());

    world.handle(Input::Problems(AgentProblems::default()));
    assert!(!world.transcript().contains("send"));
    let registered = Registered { agent_id: "S0".into(), term: TERM, ..Registered::default() };
    world.send_as_master(master_to_agent::Message::Registered(registered));
    assert!(world.transcript().contains("send problems 0"));

    world.handle(Input::Problems(full));
    assert!(world.transcript().contains("send problems 1"));
}
