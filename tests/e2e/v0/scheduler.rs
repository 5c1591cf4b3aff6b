//! A scheduler on a [`Peer`].

use anyhow::Result;
use mezzo_proto::v1::offer::{Operation, operation};
use mezzo_proto::v1::scheduler::call::{self, Type};
use mezzo_proto::v1::{self, TaskState, scheduler::Call};
use mezzo_tests_harness::Cluster;
use prost::Message;

use super::peer::{Peer, field, id};
use crate::framework::{scalar, task};

pub(super) struct Scheduler {
    pub(super) peer: Peer,
    /// Empty until the framework is registered.
    pub(super) id: String,
}

impl Scheduler {
    pub(super) fn connect(cluster: &Cluster, id: &str) -> Result<Self> {
        Ok(Scheduler { peer: Peer::connect("master", cluster.address())?, id: id.to_owned() })
    }

    pub(super) fn subscribe(&mut self, force: bool) -> Result<()> {
        let info = v1::FrameworkInfo {
            id: (!self.id.is_empty()).then(|| v1::FrameworkId { value: self.id.clone() }),
            name: "old".to_owned(),
            user: "root".to_owned(),
            failover_timeout: Some(600.0),
            checkpoint: Some(true),
            ..Default::default()
        };
        let force = vec![2 << 3, u8::from(force)];
        self.call(Type::Subscribe, field(3, [field(1, info.encode_to_vec()), force].concat()))
    }

    pub(super) fn register(mut self) -> Result<Self> {
        self.subscribe(true)?;
        self.id = self.peer.receive("FrameworkRegistered")?.field(1)?.text(1)?;
        Ok(self)
    }

    pub(super) fn call(&mut self, kind: Type, payload: Vec<u8>) -> Result<()> {
        let framework_id =
            (!self.id.is_empty()).then(|| v1::FrameworkId { value: self.id.clone() });
        let call = Call { framework_id, r#type: Some(kind as i32), ..Call::default() };
        self.peer.send("scheduler.Call", &[call.encode_to_vec(), payload])
    }

    pub(super) fn offer(&mut self) -> Result<v1::Offer> {
        self.peer.receive("ResourceOffers")?.decode(1)
    }

    /// Launches the sleeping task `task`, after `edit` has changed it. Returns the agent's id.
    pub(super) fn launch(&mut self, edit: impl FnOnce(&mut v1::TaskInfo)) -> Result<String> {
        let offer = self.offer()?;
        let resources = vec![scalar("cpus", 0.1), scalar("mem", 32.0)];
        let mut task = task("task").shell("sleep 600").on(offer.agent_id.clone(), resources);
        edit(&mut task);

        let launch = Operation {
            r#type: Some(operation::Type::Launch as i32),
            launch: Some(operation::Launch { task_infos: vec![task] }),
            ..Operation::default()
        };
        let accept =
            call::Accept { offer_ids: vec![offer.id], operations: vec![launch], filters: None };
        self.call(Type::Accept, field(4, accept.encode_to_vec()))?;
        Ok(offer.agent_id.value)
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.call(Type::Kill, field(6, id(1, "task")))
    }

    /// Acknowledges updates until the task has `state`.
    pub(super) fn until(&mut self, state: TaskState) -> Result<v1::TaskStatus> {
        loop {
            let message = self.peer.receive("StatusUpdate")?;
            let update = message.field(1)?;
            let pid = message.text(2);
            let status: v1::TaskStatus = update.decode(4)?;
            if pid.is_ok() {
                let fields =
                    [field(1, update.field(3)?.0), id(2, "task"), field(3, update.field(6)?.0)];
                self.call(Type::Acknowledge, field(8, fields.concat()))?;
            }

            if status.state() == state {
                return Ok(status);
            }
            assert!(!mezzo_sdk::is_terminal(status.state()), "{status:?}");
        }
    }

    pub(super) fn assert_error(&mut self, fragment: &str) -> Result<()> {
        let error = self.peer.receive("FrameworkError")?.text(2)?;
        assert!(error.contains(fragment), "{error}");
        Ok(())
    }
}
