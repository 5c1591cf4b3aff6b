//! Simulated clients that send reads and writes, usually to the leader, and record them for the
//! linearizability check.
//!
//! The values that they read and write are the weights of roles. The check treats each weight as
//! one register. Writes are real registry commands, and reads come from the real registry.

use std::collections::BTreeMap;

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    Command, CommandBatch, ForgetTasks, FrameworkRecord, PlaceTasks, Placement, PutFramework,
    PutWeights, TaskKey,
};
use mezzo_proto::v1::{FrameworkId, FrameworkInfo, WeightInfo};
use mezzo_replicated_log::MembershipChange;
use mezzo_replicated_log::simulation::Proposal;
use mezzo_tests_linearizability::{Call, History, Operation, Violation};
use prost::Message;

use super::process::Process;
use super::world::{SimEvent, World};
use crate::rng::Rng;
use crate::world::MS;

const ROLES: [&str; 3] = ["dev", "ops", "prod"];

/// The default weight of a role.
const INITIAL: u64 = 1;

/// A master's answer to a client request. Each variant starts with the request id (token).
#[derive(Debug)]
pub(crate) enum Answer {
    Done(u64),
    /// The current weights of all roles.
    Read(u64, BTreeMap<String, f64>),
    /// The request had no effect and never will.
    Refused(u64),
    Uncertain(u64),
}

#[derive(Debug, Clone, Copy)]
enum RequestKind {
    Write {
        role: usize,
        value: u64,
    },
    Read {
        role: usize,
    },
    /// A change to the group's membership. It is left out of the history that is checked for
    /// linearizability.
    MembershipChange,
}

#[derive(Debug)]
struct PendingRequest {
    member: u64,
    kind: RequestKind,
    invoked: u64,
}

/// A request to a master.
#[derive(Debug)]
pub(crate) enum Request {
    Propose(Vec<u8>),
    Read,
}

#[derive(Debug)]
pub(crate) struct Clients {
    rng: Rng,
    history: History<&'static str, u64>,
    /// Unanswered requests, by request id (token).
    pending: BTreeMap<u64, PendingRequest>,
    next_token: u64,
    /// A logical clock for the linearizability check. It gives the start and the end of each
    /// request a unique time.
    clock: u64,
    pub(crate) reads: u64,
    pub(crate) writes: u64,
}

impl Clients {
    pub(crate) fn new(rng: Rng) -> Self {
        let history = History::new(INITIAL);
        Self {
            rng,
            history,
            pending: BTreeMap::new(),
            next_token: 2,
            clock: 0,
            reads: 0,
            writes: 0,
        }
    }

    fn add_pending(&mut self, member: u64, kind: RequestKind) -> u64 {
        let token = self.next_token;
        self.next_token += 1;
        self.clock += 1;
        self.pending.insert(token, PendingRequest { member, kind, invoked: self.clock });
        token
    }

    /// Creates a random read or write for `member`.
    pub(crate) fn request(&mut self, member: u64) -> (u64, Request) {
        let role = self.rng.below(ROLES.len() as u64) as usize;
        if self.rng.chance(45) { self.read(member, role) } else { self.write(member, role) }
    }

    pub(crate) fn read(&mut self, member: u64, role: usize) -> (u64, Request) {
        (self.add_pending(member, RequestKind::Read { role }), Request::Read)
    }

    pub(crate) fn write(&mut self, member: u64, role: usize) -> (u64, Request) {
        // Use the request's id, which is unique, as the value to write. The linearizability check
        // requires that no value is written twice.
        let value = self.next_token;
        let token = self.add_pending(member, RequestKind::Write { role, value });
        (token, Request::Propose(self.entry(role, value)))
    }

    pub(crate) fn add_membership_change(&mut self, member: u64) -> u64 {
        self.add_pending(member, RequestKind::MembershipChange)
    }

    /// Builds a log entry that sets the weight of `role` to `value`. The entry often also adds or
    /// removes a framework or task record, so that the registry holds more than just weights.
    fn entry(&mut self, role: usize, value: u64) -> Vec<u8> {
        let weight = WeightInfo { role: Some(ROLES[role].to_owned()), weight: value as f64 };
        let mut kinds = vec![Kind::PutWeights(PutWeights { weights: vec![weight] })];

        let framework_id = self.rng.below(3).to_string();
        let task_id = self.rng.below(4).to_string();
        match self.rng.below(6) {
            0 => {
                let id = Some(FrameworkId { value: framework_id });
                let info = Some(FrameworkInfo { id, ..FrameworkInfo::default() });
                let state = self.rng.below(3) as i32;
                let record = FrameworkRecord { info, state, ..FrameworkRecord::default() };
                kinds.push(Kind::PutFramework(PutFramework { framework: Some(record) }));
            }
            1 | 2 => {
                let placement = Placement { framework_id, task_id, ..Placement::default() };
                kinds.push(Kind::PlaceTasks(PlaceTasks { placements: vec![placement] }));
            }
            3 => {
                let tasks = vec![TaskKey { framework_id, task_id }];
                kinds.push(Kind::ForgetTasks(ForgetTasks { tasks }));
            }
            _ => {}
        }

        let commands = kinds.into_iter().map(|kind| Command { command: Some(kind) }).collect();
        CommandBatch { commands }.encode_to_vec()
    }

    /// Records an answer.
    ///
    /// # Errors
    /// Fails if the answer does not match a pending request.
    pub(crate) fn record_answer(&mut self, member: u64, answer: &Answer) -> Result<(), String> {
        let (Answer::Done(token)
        | Answer::Read(token, _)
        | Answer::Refused(token)
        | Answer::Uncertain(token)) = answer;
        let pending = self.pending.remove(token).filter(|pending| pending.member == member);
        let Some(PendingRequest { kind, invoked, .. }) = pending else {
            return Err(format!(
                "member {member} answers a request that is not pending: {answer:?}"
            ));
        };

        self.clock += 1;
        let returned = Some(self.clock);
        let (role, call, returned) = match (kind, answer) {
            (RequestKind::Write { role, value }, Answer::Done(_)) => {
                self.writes += 1;
                (role, Call::Write(value), returned)
            }
            (RequestKind::Write { role, value }, Answer::Uncertain(_)) => {
                (role, Call::Write(value), None)
            }
            (RequestKind::Read { role }, Answer::Read(_, weights)) => {
                self.reads += 1;
                let value = weights.get(ROLES[role]).map_or(INITIAL, |weight| *weight as u64);
                (role, Call::Read(value), returned)
            }
            // Do not record membership changes and refused requests in the history. If a client
            // later reads the value of a refused write, the linearizability check finds no matching
            // write and fails.
            (RequestKind::MembershipChange, _) | (_, Answer::Refused(_)) => return Ok(()),
            (kind, answer) => {
                return Err(format!(
                    "member {member} answers {kind:?} with the wrong kind of answer: {answer:?}"
                ));
            }
        };

        self.history.push(ROLES[role], Operation { client: *token, call, invoked, returned });
        Ok(())
    }

    /// Records that `member` died. Its pending writes have an unknown outcome.
    pub(crate) fn record_death(&mut self, member: u64) {
        for (token, pending) in self.pending.extract_if(.., |_, pending| pending.member == member) {
            if let RequestKind::Write { role, value } = pending.kind {
                let call = Call::Write(value);
                let operation =
                    Operation { client: token, call, invoked: pending.invoked, returned: None };
                self.history.push(ROLES[role], operation);
            }
        }
    }

    /// Describes the oldest unanswered request, if any.
    pub(crate) fn unanswered(&self) -> Option<String> {
        let (token, pending) = self.pending.first_key_value()?;
        Some(format!(
            "member {} has not answered {:?} (token {token})",
            pending.member, pending.kind
        ))
    }

    /// Returns true if the request with the id `token` is unanswered.
    #[cfg(test)]
    pub(crate) fn is_waiting(&self, token: u64) -> bool {
        self.pending.contains_key(&token)
    }

    pub(crate) fn check_linearizable(&self) -> Result<(), Violation> {
        self.history.check()
    }
}

impl World {
    /// Sends a random client request, usually to a leader.
    pub(crate) fn send_client_request(&mut self) {
        if self.now_ns >= self.clients_until_ns {
            return;
        }
        let pause = self.rng.skewed(5 * MS, 1_000 * MS);
        self.queue.push(self.now_ns + pause, SimEvent::ClientTick);

        let leaders = self.leaders();
        let alive = self.alive();
        let candidates = if self.rng.chance(95) && !leaders.is_empty() { leaders } else { alive };
        let Some(id) = self.rng.pick(&candidates).copied() else { return };

        let (token, request) = self.clients.request(id);
        let incarnation = self.members[&id].incarnation;
        let delay = self.rng.skewed(MS / 100, 10 * MS);
        self.queue.push(
            self.now_ns + delay,
            SimEvent::ClientRequest { member: id, incarnation, token, request },
        );
    }

    /// Delivers a client request to a master.
    pub(crate) fn deliver_request(&mut self, id: u64, token: u64, request: Request) {
        self.monitor.record_request(token, &request);
        self.act(id, |node, emit| {
            match request {
                Request::Read => node.read_index(token, emit),
                Request::Propose(payload) => {
                    node.propose_all(vec![Proposal { token, payload }], emit);
                }
            }
            Ok(())
        });
    }

    /// Delivers the answers of member `id` to the clients.
    pub(crate) fn deliver_answers(&mut self, id: u64) {
        let process = self.members.get_mut(&id).and_then(|member| member.process.as_mut());
        for answer in process.map(Process::take_answers).unwrap_or_default() {
            if let Answer::Uncertain(token) = answer {
                self.note(format_args!("member {id} does not know the outcome of request {token}"));
            }
            if let Err(detail) = self.clients.record_answer(id, &answer) {
                self.monitor.fail("answered-once", detail);
            }
        }
    }

    /// Proposes a membership change, as an operator would.
    pub(crate) fn propose_change(&mut self, id: u64, change: MembershipChange) {
        if self.members.get(&id).is_none_or(|member| member.process.is_none()) {
            return;
        }
        self.note(format_args!("member {id} is asked for {change:?}"));
        let token = self.clients.add_membership_change(id);
        self.act(id, |node, emit| {
            node.drive(emit)?;
            node.propose_change(token, change, emit);
            Ok(())
        });
    }
}
