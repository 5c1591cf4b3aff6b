//! Validation and dispatch of scheduler calls other than SUBSCRIBE.

use bytes::Bytes;
use mezzo_proto::internal::v1::{KillTask, master_to_agent};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::{self, Type};
use mezzo_types::{FrameworkId, MesosPhrase, Now, Position, TaskId};

use crate::authorization::put_principal;
use crate::effect::Answer;
use crate::frameworks::{FrameworkBytes, roles_of};
use crate::input::{RequestId, StreamId};
use crate::master::Master;
use crate::operations::Requester;
use crate::refusal::{Refusal, invalid};
use crate::size;
use crate::validation;

impl Master {
    /// Processes a call and replies. `caller` is the result of [`Self::verify_caller`].
    pub(crate) fn scheduler_call(
        &mut self,
        now: Now,
        request: RequestId,
        caller: Result<FrameworkId, Refusal>,
        call: Call,
        task_infos: Vec<Bytes>,
    ) {
        let result = caller.and_then(|id| self.dispatch(now, &id, call, &task_infos));
        match result {
            Ok((answer, after)) => self.output.reply_after(request, Ok(answer), after),
            Err(refusal) => self.output.reply(request, Err(refusal)),
        }
    }

    /// Returns the framework that makes a call. Like Mesos, it first checks that the framework is
    /// known, then that it is subscribed, and then that the call carries the id of its current
    /// event stream.
    pub(crate) fn verify_caller(
        &self,
        stream: Option<StreamId>,
        call: &Call,
    ) -> Result<FrameworkId, Refusal> {
        validation::scheduler_call(call)?;
        let id = call.framework_id.as_ref().ok_or_else(|| Refusal::missing("framework_id"))?;
        let id = FrameworkId::from(id);

        let Some(framework) = self.frameworks.get(&id) else {
            return Err(invalid!("Framework cannot be found: no framework has the id '{id}'"));
        };
        let Some(current_stream) = framework.stream() else {
            return Err(Refusal::denied(format!(
                "{}: '{id}' has no open subscription, SUBSCRIBE first",
                MesosPhrase::FrameworkNotSubscribed
            )));
        };

        match stream {
            Some(requested) if requested == current_stream => Ok(id),
            Some(_) => Err(invalid!(
                "The stream ID included in this request didn't match the stream ID of the \
                 framework '{id}'"
            )),
            None => Err(invalid!(
                "All non-subscribe calls should include the 'Mesos-Stream-Id' header with the \
                 stream ID of the framework '{id}'"
            )),
        }
    }

    fn dispatch(
        &mut self,
        now: Now,
        id: &FrameworkId,
        call: Call,
        task_infos: &[Bytes],
    ) -> Result<(Answer, Position), Refusal> {
        size::call(&call)?;
        let kind = call.r#type.and_then(|number| Type::try_from(number).ok());

        match kind {
            Some(Type::Accept) => {
                let accept = call.accept.unwrap_or_default();
                self.check_work(&accept)?;
                self.accept(now, id, accept, task_infos);
            }
            Some(Type::Commit) => {
                self.check_disk_space()?;
                if let Err(refusal) =
                    self.commit(now, id, *call.commit.unwrap_or_default(), task_infos)
                {
                    self.audit(id, "COMMIT".to_owned(), Err(&refusal));
                    return Err(refusal.shortened());
                }
            }
            Some(Type::Resize) => {
                let call::Resize { operation_id, task_id, resources, limits } =
                    *call.resize.unwrap_or_default();
                let size = v1::TaskSize { resources, limits };
                let requester = Requester::Framework(operation_id);
                let position = self.resize(now, id, &(&task_id).into(), size, requester)?;
                return Ok((Answer::Accepted, position));
            }
            Some(Type::Decline) => {
                let decline = call.decline.unwrap_or_default();
                self.decline(now, id, &decline.offer_ids, decline.filters.as_ref());
            }
            Some(Type::Revive) => {
                let roles = call.revive.unwrap_or_default().roles;
                if self.is_subscribed_to(id, &roles) {
                    self.allocator.revive(now, id, &roles);
                }
            }
            Some(Type::Suppress) => {
                let roles = call.suppress.unwrap_or_default().roles;
                if self.is_subscribed_to(id, &roles) {
                    self.allocator.suppress(id, &roles);
                }
            }
            Some(Type::Demand) => self.state_demands(now, id, &call.demand.unwrap_or_default())?,
            Some(Type::Kill) => self.kill(now, id, call.kill.unwrap_or_default()),
            Some(Type::Acknowledge) => {
                for acknowledge in call.acknowledge.iter().chain(&call.more_acknowledgements) {
                    self.acknowledge(id, acknowledge);
                }
            }
            Some(Type::Reconcile) => {
                self.reconcile(now, id, &call.reconcile.unwrap_or_default());
            }
            Some(Type::AcknowledgeOperationStatus) => {
                let call = call.acknowledge_operation_status.unwrap_or_default();
                self.acknowledge_operation(id, &call);
            }
            Some(Type::ReconcileOperations) => {
                self.reconcile_operations(id, &call.reconcile_operations.unwrap_or_default());
            }
            Some(Type::AcceptInverseOffers) => {
                let answer = call.accept_inverse_offers.unwrap_or_default();
                let filters = answer.filters.as_ref();
                self.answer_inverse_offers(now, id, &answer.inverse_offer_ids, filters, true);
            }
            Some(Type::DeclineInverseOffers) => {
                let answer = call.decline_inverse_offers.unwrap_or_default();
                let filters = answer.filters.as_ref();
                self.answer_inverse_offers(now, id, &answer.inverse_offer_ids, filters, false);
            }
            Some(Type::Teardown) => {
                self.audit(id, format!("TEARDOWN framework {id}"), Ok(()));
                let position = self.remove_framework(now, id);
                return Ok((Answer::Accepted, position));
            }
            Some(Type::UpdateFramework) => {
                let update = call.update_framework.unwrap_or_default();
                let result = self.update_framework(now, id, *update);
                self.audit(id, format!("UPDATE_FRAMEWORK {id}"), result.as_ref().map(|_| ()));
                return Ok((Answer::Done, result?));
            }
            Some(Type::Message) => self.message_to_executor(id, call.message.unwrap_or_default()),
            Some(Type::Shutdown) => {
                self.shut_executor_down(id, &call.shutdown.unwrap_or_default());
            }
            // REQUEST is accepted and has no effect, as in Mesos.
            Some(Type::Request) => {}
            Some(Type::Subscribe) => {
                return Err(invalid!(
                    "SUBSCRIBE cannot be sent on an existing stream: open a new stream to \
                     subscribe again"
                ));
            }
            Some(Type::Unknown) | None => {
                return Err(Refusal::unsupported(format!(
                    "call type {} is unknown",
                    call.r#type.unwrap_or_default()
                )));
            }
        }
        Ok((Answer::Accepted, Position(0)))
    }

    /// Returns whether the framework is subscribed to all `roles`. As in Mesos, a REVIVE or
    /// SUPPRESS for another role is ignored rather than rejected: it may have raced with an
    /// UPDATE_FRAMEWORK, and Mesos' client library gives up after an error.
    pub(super) fn is_subscribed_to(&self, id: &FrameworkId, roles: &[String]) -> bool {
        let framework = self.frameworks.get(id);
        framework.is_some_and(|f| roles.iter().all(|role| f.roles().contains(role)))
    }

    fn update_framework(
        &mut self,
        now: Now,
        id: &FrameworkId,
        update: call::UpdateFramework,
    ) -> Result<Position, Refusal> {
        self.check_disk_space()?;
        self.availability.check_room(&update.framework_info)?;

        let mut info = update.framework_info;
        let principal = self.frameworks.get(id).and_then(|framework| framework.principal());
        put_principal(&mut info, principal.map(|principal| &**principal))?;
        validation::framework_info(&info, self.frameworks.get(id))?;
        validation::roles_subset(
            "update_framework.suppressed_roles",
            &update.suppressed_roles,
            &roles_of(&info),
        )?;

        let constraints = update.offer_constraints.as_ref();
        let constraints =
            validation::offer_constraints("update_framework", constraints, &roles_of(&info))?;

        if let Some(framework) = self.frameworks.get(id) {
            validation::framework_update(framework.info(), &info, false)?;
            framework.may_use_roles(&self.acls, &roles_of(&info))?;
            let bytes = FrameworkBytes::new(&info, &constraints);
            self.frameworks.check_budget(Some(framework), None, bytes)?;
        }

        Ok(self.replace_info(now, id, info, &update.suppressed_roles, constraints))
    }

    /// Handles KILL. If the task is unknown or its agent is unreachable, the framework gets the
    /// same status update as for a RECONCILE of that task. A task on an unreachable agent is killed
    /// when the agent returns. As in Mesos, the call is ignored if it names the wrong agent.
    fn kill(&mut self, now: Now, id: &FrameworkId, kill: call::Kill) {
        let task = TaskId::from(&kill.task_id);
        let requested_agent = kill.agent_id.as_ref().map(|agent| agent.value.as_str());
        let actual_agent = self.frameworks.task(id, &task).map(|t| &t.agent);
        if let (Some(requested_agent), Some(actual_agent)) = (requested_agent, actual_agent)
            && *actual_agent != requested_agent
        {
            return;
        }

        let is_known = self.request_kill(id, &task, kill.kill_policy);
        let found = self.frameworks.task(id, &task);
        if !is_known || found.is_some_and(|task| task.unreachable_since_unix_ns.is_some()) {
            let reconcile_task =
                call::reconcile::Task { task_id: kill.task_id, agent_id: kill.agent_id };
            self.reconcile_one(now, id, &reconcile_task);
        }
    }

    /// Sends the kill to the task's agent, now or when the agent reconnects. Returns whether the
    /// task is known. No kill is sent for a terminal task, because its terminal update is already
    /// being delivered.
    pub(crate) fn request_kill(
        &mut self,
        framework: &FrameworkId,
        id: &TaskId,
        policy: Option<v1::KillPolicy>,
    ) -> bool {
        let task = self.frameworks.task_mut(framework, id);
        let Some(mut task) = task else { return false };
        if mezzo_types::is_terminal(task.state) {
            return true;
        }

        task.kill = Some(policy);
        let Some(agent) = self.agents.get(&task.agent) else { return true };
        // Send the kill without waiting for a log commit. If the task's launch is still waiting for
        // its commit, the kill is queued behind it, because messages to one agent stay in order.
        if let Some(link) = agent.link() {
            let message = KillTask {
                framework_id: framework.to_string(),
                task_id: id.to_string(),
                kill_policy: policy,
            };
            self.output.send_agent(link, master_to_agent::Message::KillTask(message), Position(0));
        }
        true
    }
}
