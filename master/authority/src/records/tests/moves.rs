use super::*;
use crate::moves::{Move, WaitingMoves};

const FIRST: &str = "10.0.0.1";
const SECOND: &str = "10.0.0.2";
const FREE: &str = "10.0.0.3";

/// Two agents with the keys 1 and 2.
struct Pair {
    cluster: Cluster,
    token: Secret,
    waiting: WaitingMoves,
}

fn from(source: &str) -> Evidence {
    Evidence::new(source.parse().unwrap(), [192, 0, 2, 1].into())
}

impl Pair {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let token = cluster.token(Purpose::Agent);
        cluster.join(&token, [FIRST; 2], &[(Holder::Agent, 1)]).unwrap();
        cluster.join(&token, [SECOND; 2], &[(Holder::Agent, 2)]).unwrap();
        Self { cluster, token, waiting: WaitingMoves::default() }
    }

    fn verify(&self, (holder, number): (Holder, u8), host: &str, source: &str) -> Result<Move> {
        let machine = Machine { name: host.to_owned(), hosts: Vec::new() };
        let keys = [(holder, key(number))].into();
        Move::verify(&self.cluster.records, &keys, &machine, &from(source), &[])
    }

    fn move_to(&mut self, number: u8, address: &str) -> Result<()> {
        let wanted = self.verify((Holder::Agent, number), address, address)?;
        let moves = self.waiting.submit(self.cluster.now, &self.cluster.records, wanted)?;
        self.cluster.commit(|_, now| Ok(Move::changes(now, &moves)))
    }

    fn principal(&self, number: u8) -> String {
        Holder::Agent.principal(&self.cluster.records.subject(key(number)).unwrap().name)
    }

    fn register(&self, number: u8, address: &str) -> Result<Option<IpAddr>> {
        let claim = AgentClaim { hostname: address, ip: address, is_returning: true };
        self.cluster.records.check_agent(Some(&self.principal(number)), claim, &from(address))
    }
}

#[test]
fn moved_machine_keeps_its_principal_and_frees_its_address() {
    let mut pair = Pair::new();
    pair.move_to(1, FREE).unwrap();
    pair.register(1, FREE).unwrap();
    assert!(matches!(pair.register(1, FIRST), Err(Moved(_))));

    pair.cluster.join(&pair.token, [FIRST; 2], &[(Holder::Agent, 3)]).unwrap();
    pair.register(3, FIRST).unwrap();
    assert!(pair.register(3, FREE).is_err());
    assert_eq!([pair.principal(1), pair.principal(3)], ["agent/10.0.0.1", "agent/10.0.0.1@2"]);

    pair.cluster.remove_machine(FIRST);
    assert!(!pair.cluster.records.roster().cutoffs.contains_key(&pair.principal(1)));
    assert_eq!(pair.cluster.records.leaving_machine(key(1)).unwrap().machine.name, FREE);
}

#[test]
fn agent_under_its_old_host_belongs_to_the_moved_machine() {
    let mut pair = Pair::new();
    let mut agents = Agents::default();
    agents.insert(Some(pair.principal(1)), FIRST, "S1", Presence::Absent);
    agents.insert(Some(pair.principal(2)), SECOND, "S2", Presence::Absent);

    pair.move_to(1, FREE).unwrap();
    pair.move_to(2, FIRST).unwrap();

    for (host, id) in [(FREE, "S1"), (FIRST, "S2")] {
        let member = pair.cluster.records.machine(host).unwrap();
        assert_eq!(agents.of(member), [&(id.to_owned(), Presence::Absent)]);
    }
}

#[test]
fn machines_swap_addresses_only_while_both_ask() {
    let mut pair = Pair::new();
    assert!(matches!(pair.move_to(1, SECOND), Err(AddressTaken { .. })));
    pair.cluster.now += DAY;
    assert!(matches!(pair.move_to(2, FIRST), Err(AddressTaken { .. })));
    pair.register(2, SECOND).unwrap();

    pair.move_to(1, SECOND).unwrap();
    pair.register(1, SECOND).unwrap();
    pair.register(2, FIRST).unwrap();
    assert!(pair.verify((Holder::Agent, 2), FIRST, FIRST).unwrap().is_done());
}

#[test]
fn move_needs_the_main_key_and_a_proven_address() {
    let mut pair = Pair::new();
    let agent = (Holder::Agent, 1);
    let router = (Holder::Router, 3);
    let token = pair.cluster.token(Purpose::Router);
    pair.cluster.join(&token, [FIRST; 2], &[agent, router]).unwrap();

    assert!(matches!(pair.verify(agent, FREE, FIRST), Err(Unproven { .. })));
    assert!(matches!(pair.verify(agent, "127.0.0.1", FREE), Err(NotRoutable { .. })));
    assert!(matches!(pair.verify(agent, "db.example", FREE), Err(NewName(_))));
    assert!(matches!(pair.verify(router, FREE, FREE), Err(Denied(_))));
    assert!(matches!(pair.verify((Holder::Agent, 3), FREE, FREE), Err(Denied(_))));
    assert!(pair.cluster.records.vouched_networks(2 * DAY, &pair.token).is_empty());

    pair.cluster.remove_machine(FIRST);
    assert!(matches!(pair.verify(agent, FREE, FREE), Err(KeyRevoked)));
}

#[test]
fn copy_of_a_running_machine_cannot_move() {
    let wanted = Pair::new().verify((Holder::Agent, 1), FREE, FREE).unwrap();
    let check = |presence| {
        let mut agents = Agents::default();
        agents.insert(Some(Holder::Agent.principal(FIRST)), FIRST, "S0", presence);
        wanted.check_vacated(&agents, &[])
    };

    assert!(matches!(check(Presence::Connected), Err(StillRunning(_))));
    check(Presence::Absent).unwrap();
}
