//! Invalid scheduler calls. The master must answer each call without harm to the cluster.

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, call};

use super::actions::task;
use crate::host::Behaviour;
use crate::world::World;

impl World {
    pub(super) fn send_invalid_call(&mut self, number: usize) {
        match self.frameworks[number].rng.below(10) {
            0 | 1 => self.acknowledge_wrong_uuid(number),
            2 => self.accept_stale_offer(number),
            3 | 4 => self.reuse_task_id(number),
            5 => self.launch_invalid_tasks(number),
            6 => self.call_on_wrong_stream(number),
            7 => self.call_without_body(number),
            8 => self.kill_unknown_task(number),
            _ => self.decline_with_invalid_filter(number),
        }
    }

    /// Acknowledges with a random UUID, or with the UUID of another update.
    fn acknowledge_wrong_uuid(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let rng = &mut framework.rng;
        let uuid = match rng.pick(&framework.received_uuids) {
            Some(received) if rng.chance(60) => received.clone(),
            _ => bytes::Bytes::copy_from_slice(&rng.uuid()),
        };
        let tasks = Vec::from_iter(framework.tasks.iter());
        let Some((id, task)) = rng.pick(&tasks) else { return };

        let acknowledge = call::Acknowledge {
            agent_id: v1::AgentId { value: task.agent.clone() },
            task_id: v1::TaskId { value: (*id).clone() },
            uuid,
        };
        let kind = call::Type::Acknowledge;
        self.call(number, kind, |call| call.acknowledge = Some(acknowledge));
    }

    /// Accepts a random offer id, which is probably no longer valid. Sometimes lists that id twice.
    fn accept_stale_offer(&mut self, number: usize) {
        let rng = &mut self.frameworks[number].rng;
        let stale = v1::OfferId { value: format!("c-O{}", rng.below(30)) };
        let ids = vec![stale.clone(), stale];
        let ids = ids.into_iter().take(1 + rng.below(2) as usize).collect();

        let agent = v1::AgentId { value: "c-S0".to_owned() };
        let info = task("stale", &agent, scalar("cpus", 0.1), exits_quickly(), None);
        self.launch(number, ids, vec![info], None);
    }

    /// Launches with a task id that was already used, twice in one call.
    fn reuse_task_id(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let task_ids = Vec::from_iter(framework.tasks.keys().cloned());
        let reused = framework.rng.pick(&task_ids).cloned().unwrap_or_else(|| "t1".to_owned());
        let Some((_, offer)) = framework.offers.pop_first() else { return };

        let info =
            |name: &str| task(name, &offer.agent_id, scalar("cpus", 0.1), exits_quickly(), None);
        let tasks = vec![info(&reused), info(&reused)];
        self.launch(number, vec![offer.id.clone()], tasks, None);
    }

    /// Launches tasks with invalid resources, the wrong agent, an invalid id or no command.
    fn launch_invalid_tasks(&mut self, number: usize) {
        let Some((_, offer)) = self.frameworks[number].offers.pop_first() else { return };
        let other_agent = v1::AgentId { value: "c-S99".to_owned() };
        let agent = &offer.agent_id;

        let no_command = v1::TaskInfo {
            command: None,
            ..task("silent", agent, scalar("cpus", 0.1), exits_quickly(), None)
        };
        let tasks = vec![
            task("huge", agent, scalar("cpus", 1e6), exits_quickly(), None),
            task("elsewhere", &other_agent, scalar("cpus", 0.1), exits_quickly(), None),
            task("empty", agent, Vec::new(), exits_quickly(), None),
            task("../../x", agent, scalar("cpus", 0.1), exits_quickly(), None),
            task("negative", agent, scalar("cpus", -1.0), exits_quickly(), None),
            no_command,
        ];
        self.launch(number, vec![offer.id.clone()], tasks, None);
    }

    /// Sends a call with a wrong or missing stream id.
    fn call_on_wrong_stream(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let rng = &mut framework.rng;
        let stream = if rng.chance(50) { Some(rng.below(50)) } else { None };

        let id = framework.id.as_ref().map(Into::into);
        let kind = Some(call::Type::Teardown as i32);
        let call = Call { framework_id: id, r#type: kind, ..Call::default() };
        if stream != framework.stream {
            self.send_raw_call(number, stream, call);
        }
    }

    /// Sends a call with a random type and no body.
    fn call_without_body(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let kind = Some(framework.rng.between(0, 30) as i32);
        let call = Call { r#type: kind, ..Call::default() };
        let stream = framework.stream;
        self.send_raw_call(number, stream, call);
    }

    /// Kills and reconciles a task that may not exist.
    fn kill_unknown_task(&mut self, number: usize) {
        let name = format!("t{}", self.frameworks[number].rng.below(60));
        let kill =
            call::Kill { task_id: v1::TaskId { value: name.clone() }, ..call::Kill::default() };
        self.call(number, call::Type::Kill, |call| call.kill = Some(kill));

        let unknown_task = call::reconcile::Task {
            task_id: v1::TaskId { value: name },
            agent_id: Some(v1::AgentId { value: "c-S1".to_owned() }),
        };
        let reconcile = call::Reconcile { tasks: vec![unknown_task] };
        self.call(number, call::Type::Reconcile, |call| call.reconcile = Some(reconcile));
    }

    /// Declines a random offer id with a filter of NaN seconds.
    fn decline_with_invalid_filter(&mut self, number: usize) {
        let id = v1::OfferId { value: format!("c-O{}", self.frameworks[number].rng.below(30)) };
        let filters = Some(v1::Filters { refuse_seconds: Some(f64::NAN) });
        let decline = call::Decline { offer_ids: vec![id], filters };
        self.call(number, call::Type::Decline, |call| call.decline = Some(decline));
    }
}

fn exits_quickly() -> Behaviour {
    Behaviour { run_time_ms: Some(50), exit_code: 0, exits_on_sigterm: true }
}

fn scalar(name: &str, value: f64) -> Vec<v1::Resource> {
    vec![v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..v1::Resource::default()
    }]
}
