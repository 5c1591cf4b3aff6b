//! Tests of the link to the master: registration, rejection of stale terms, and timeouts.

use mezzo_proto::internal::v1::{
    LaunchPosition, ListTasks, Ping, Refused, Registered, RunTask, agent_to_master, master_to_agent,
};
use prost::Message;

use super::{LINK, TERM, World, framework, task};
use crate::{Effect, Input, LinkId};

const SECOND_LINK: LinkId = LinkId(2);

#[test]
fn checkpoints_identity_after_admission() {
    let mut world = World::new();
    world.handle(Input::LinkUp { link: LINK });
    let Some(Effect::Send { message, .. }) = world.effects.first() else {
        panic!("the agent must register first")
    };
    let Some(agent_to_master::Message::Register(register)) = &message.message else {
        panic!("the agent must register first")
    };
    assert_eq!(register.agent_info.as_ref().unwrap().id, None);
    assert_eq!((register.boot_id.as_str(), register.highest_term), ("boot-1", 0));
    world.transcript();

    let registered = Registered {
        agent_id: "S0".into(),
        term: TERM,
        ping_timeout_ms: 0,
        ..Registered::default()
    };
    world.send_as_master(master_to_agent::Message::Registered(registered));
    assert_eq!(world.transcript(), "persist synced identity of term 7");
    assert_eq!(world.core.poll_timeout(), None);
    let identity = world.records.identity.clone().unwrap();
    assert_eq!(identity.info.unwrap().id.unwrap().value, "S0");
}

#[test]
fn reregistration_lists_tasks_and_resends_updates() {
    let mut world = World::registered();
    world.running("t");
    world.handle(Input::LinkDown { link: LINK });
    world.transcript();
    world.register(SECOND_LINK, TERM);
    assert_eq!(
        world.transcript(),
        "send register of term 7 [RUNNING] after 3\nsend t STARTING (RUNNING) after 3"
    );
}

/// When the agent registers again, it sends a hash (digest) of its tasks instead of the task list.
/// It falls back to the full list once a task has ended, or when the master asks for the list.
#[test]
fn reregistration_uses_digest_if_master_accepts_it() {
    let mut world = World::registered();
    world.running("t");
    let registered = Registered {
        agent_id: "S0".into(),
        term: TERM,
        takes_digests: true,
        ..Registered::default()
    };
    world.handle(Input::LinkUp { link: SECOND_LINK });
    world.send_as_master_on(SECOND_LINK, master_to_agent::Message::Registered(registered.clone()));
    world.transcript();

    let third = LinkId(3);
    world.handle(Input::LinkUp { link: third });
    assert_eq!(
        world.transcript(),
        "close link 2: a newer link to the master is in use\n\
         send register of term 7 by digest after 3"
    );

    // During the registration, the agent answers with a full registration.
    let list = master_to_agent::Message::ListTasks(ListTasks::default());
    world.send_as_master_on(third, list.clone());
    assert_eq!(world.transcript(), "send register of term 7 [RUNNING] after 3");

    world.send_as_master_on(third, master_to_agent::Message::Registered(registered));
    assert_eq!(world.transcript(), "send t STARTING (RUNNING) after 3");

    // After the registration, the same request gets only the task list.
    world.send_as_master_on(third, list);
    assert_eq!(world.transcript(), "send tasks [RUNNING] after 3");

    let container = world.container_of("t");
    world.exited(&container, 0);
    world.transcript();
    world.handle(Input::LinkUp { link: LinkId(4) });
    assert_eq!(
        world.transcript(),
        "close link 3: a newer link to the master is in use\n\
         send register of term 7 [FINISHED] after 4"
    );
}

#[test]
fn older_terms_are_refused() {
    let mut world = World::registered();
    world.register(SECOND_LINK, TERM - 1);
    assert_eq!(
        world.transcript(),
        "close link 1: a newer link to the master is in use\n\
         send register of term 7 [] after 1\n\
         close link 2: the master's term 6 is stale: the agent has seen term 7"
    );

    world.register(LinkId(3), TERM + 1);
    assert_eq!(
        world.transcript(),
        "send register of term 7 [] after 1\npersist synced identity of term 8"
    );

    // A launch with the old master's term arrives on the new master's link.
    world.send_as_master_on(
        LinkId(3),
        master_to_agent::Message::RunTask(Box::new(RunTask {
            position: Some(LaunchPosition { term: TERM, sequence: 1 }),
            framework_info: Some(framework(&[])),
            task_info: task("t").encode_to_vec().into(),
            launch_executor: false,
            role: String::new(),
            secrets_error: None,
        })),
    );
    assert_eq!(
        world.transcript(),
        "close link 3: a launch of term 7 arrived from the master of term 8"
    );
    assert!(world.records.tasks.is_empty());
}

#[test]
fn rejects_messages_before_registration_and_from_old_links() {
    let mut world = World::registered();
    world.handle(Input::LinkUp { link: SECOND_LINK });
    world.transcript();
    world.kill("t", None);
    assert_eq!(world.transcript(), "");
    world.send_as_master_on(SECOND_LINK, master_to_agent::Message::Ping(Ping {}));
    assert_eq!(
        world.transcript(),
        "close link 2: the master sent a request before it confirmed the registration"
    );
}

#[test]
fn closes_link_on_wrong_agent_id() {
    let mut world = World::registered();
    world.handle(Input::LinkUp { link: SECOND_LINK });
    world.transcript();

    let registered = Registered {
        agent_id: "S9".into(),
        term: TERM,
        ping_timeout_ms: 0,
        ..Registered::default()
    };
    world.send_as_master_on(SECOND_LINK, master_to_agent::Message::Registered(registered));
    assert_eq!(
        world.transcript(),
        "close link 2: the master assigned the agent id 'S9', but this agent's id is 'S0'"
    );
}

#[test]
fn closes_link_to_silent_master() {
    let mut world = World::registered();
    world.advance(60.0);
    world.send_as_master(master_to_agent::Message::Ping(Ping {}));
    assert_eq!(world.transcript(), "send pong after 0");
    world.advance(89.0);
    assert_eq!(world.transcript(), "");
    world.advance(1.0);
    assert_eq!(world.transcript(), "close link 1: the master was silent for 90 s");
    assert_eq!(world.core.poll_timeout(), None);
}

/// The agent closes a connection on which its registration gets no answer. A master can accept the
/// connection and then hang or become unreachable.
#[test]
fn closes_link_after_registration_timeout() {
    let mut world = World::new();
    world.handle(Input::LinkUp { link: LINK });
    world.transcript();
    world.advance(59.0);
    assert_eq!(world.transcript(), "");
    world.advance(1.0);
    assert_eq!(world.transcript(), "close link 1: the master was silent for 60 s");
    world.handle(Input::LinkDown { link: LINK });
    world.register(SECOND_LINK, TERM);
    assert!(world.core.statistics().registrations == 1);
}

#[test]
fn refused_agent_kills_tasks_and_leaves() {
    let mut world = World::registered();
    let container = world.running("t");
    world.transcript();

    let refused = Refused { message: "marked gone".into(), shutdown: true };
    world.send_as_master(master_to_agent::Message::Refused(refused));
    assert_eq!(
        world.transcript(),
        "close link 1: the master refused: marked gone\n\
         persist synced no identity, last launch 0.0\n\
         persist t KILLING [STARTING RUNNING]\nsignal 15 after 5"
    );

    world.exited(&container, 15);
    world.destroyed(&container);
    assert!(world.transcript().ends_with("left Some(\"marked gone\") after 8"));
}

#[test]
fn agent_does_not_register_after_leaving() {
    let mut world = World::registered();
    world.handle(Input::Leave);
    world.handle(Input::LinkDown { link: LINK });
    world.transcript();
    world.handle(Input::LinkUp { link: SECOND_LINK });
    assert_eq!(world.transcript(), "close link 2: the agent left the cluster");
}
