//! Machines that claim the id of a known agent with another boot id.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentToMaster, Pong, Register};
use mezzo_proto::v1;

use super::cluster::Cluster;
use super::conditions::DEAD;
use crate::{Input, LinkId};

/// The last bytes of two source addresses.
const HOME: u8 = 1;
const ELSEWHERE: u8 = 2;

struct Fixture {
    cluster: Cluster,
    id: Option<v1::AgentId>,
    /// The connection of the last admitted registration.
    link: LinkId,
    attempts: u64,
}

impl Fixture {
    fn new() -> Self {
        let mut fixture =
            Fixture { cluster: Cluster::new(), id: None, link: LinkId(0), attempts: 0 };
        assert!(fixture.admits(HOME, "first"));
        fixture
    }

    fn admits(&mut self, host: u8, boot_id: &str) -> bool {
        self.attempts += 1;
        let link = LinkId(self.attempts);
        let register = Register {
            agent_info: Some(v1::AgentInfo { id: self.id.clone(), ..v1::AgentInfo::default() }),
            boot_id: boot_id.to_owned(),
            ..Register::default()
        };
        self.cluster.input(Input::AgentMessage {
            link,
            peer: Some(IpAddr::from([10, 0, 0, host])),
            principal: None,
            message: Box::new(AgentToMaster {
                message: Some(ToMaster::Register(Box::new(register))),
            }),
        });

        match &self.cluster.take_messages(link)[..] {
            [ToAgent::Registered(registered), ..] => {
                self.id = Some(v1::AgentId { value: registered.agent_id.clone() });
                self.link = link;
                true
            }
            [ToAgent::Refused(refused)] if !refused.shutdown => false,
            messages => panic!("{messages:?}"),
        }
    }

    fn disconnect(&mut self) {
        self.cluster.input(Input::LinkClosed { link: self.link });
    }

    fn suspect(&mut self) {
        let agent = self.id.as_ref().unwrap().into();
        self.cluster.input(Input::Suspicion { agent, suspicion: Some(DEAD) });
    }
}

#[test]
fn clone_does_not_displace_a_connected_agent() {
    let mut fixture = Fixture::new();

    assert!(!fixture.admits(ELSEWHERE, "clone"));
    assert!(fixture.cluster.master.agent_on(fixture.link).is_some());
}

#[test]
fn clone_does_not_take_the_id_during_an_election() {
    let mut fixture = Fixture::new();
    fixture.cluster = fixture.cluster.fail_over();

    assert!(!fixture.admits(ELSEWHERE, "clone"));
    assert!(fixture.admits(HOME, "first"));
}

#[test]
fn proven_clone_waits_until_the_original_is_unreachable() {
    let mut fixture = Fixture::new();
    assert!(!fixture.admits(ELSEWHERE, "clone"));
    fixture.cluster.send_from_agent(fixture.link, ToMaster::Pong(Pong::default()));

    // The original restarts its agent, and then reboots.
    for boot_id in ["first", "second"] {
        fixture.disconnect();
        fixture.suspect();
        assert!(!fixture.admits(ELSEWHERE, "clone"));
        assert!(fixture.admits(HOME, boot_id));
    }

    fixture.disconnect();
    fixture.cluster.advance(Duration::from_secs(601));
    assert!(fixture.admits(ELSEWHERE, "clone"));
}

#[test]
fn rebooted_machine_waits_only_if_its_address_has_changed() {
    let mut fixture = Fixture::new();
    assert!(fixture.admits(HOME, "second"));

    assert!(!fixture.admits(ELSEWHERE, "third"));
    fixture.cluster.advance(Duration::from_secs(10));
    assert!(!fixture.admits(ELSEWHERE, "third"));
    fixture.suspect();
    assert!(fixture.admits(ELSEWHERE, "third"));
}

#[test]
fn false_suspicion_does_not_admit_a_new_clone() {
    let mut fixture = Fixture::new();
    fixture.suspect();

    assert!(!fixture.admits(ELSEWHERE, "clone"));
    fixture.cluster.advance(Duration::from_secs(9));
    assert!(!fixture.admits(ELSEWHERE, "clone"));

    fixture.cluster.send_from_agent(fixture.link, ToMaster::Pong(Pong::default()));
    fixture.cluster.advance(Duration::from_secs(9));
    assert!(!fixture.admits(ELSEWHERE, "clone"));
}
