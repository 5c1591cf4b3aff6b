//! Operations that operators apply to unused resources of an agent.

use mezzo_proto::storage::v1::PutOperations;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1;
use mezzo_types::{AgentId, Conversion, Now, OfferId, ResourceOperation, Resources};

use super::touches;
use crate::authorization::may_operate;
use crate::effect::{Answer, Refusal};
use crate::input::RequestId;
use crate::master::Master;
use crate::validation;

impl Master {
    /// Handles RESERVE_RESOURCES and related calls. As in Mesos, offers are rescinded one by one until enough resources
    /// are free. Replies once the operation is committed.
    pub(crate) fn operator_operation(
        &mut self,
        now: Now,
        request: RequestId,
        agent: &AgentId,
        operation: &v1::offer::Operation,
        principal: Option<&str>,
    ) {
        match self.try_operator_operation(now, agent, operation, principal) {
            Ok(position) => self.output.reply_after(request, Ok(Answer::Accepted), position),
            Err(refusal) => self.output.reply(request, Err(refusal)),
        }
    }

    fn try_operator_operation(
        &mut self,
        now: Now,
        id: &AgentId,
        operation: &v1::offer::Operation,
        principal: Option<&str>,
    ) -> Result<mezzo_types::Position, Refusal> {
        crate::size::values(std::slice::from_ref(operation)).map_err(Refusal::TooLarge)?;
        let operation = ResourceOperation::from_proto(operation).map_err(|fault| {
            let name = operation.r#type().as_str_name();
            Refusal::BadRequest(format!("Invalid {name} operation on agent '{id}': {fault}"))
        })?;
        let agent = self.agents.get(id).filter(|a| !a.is_unreachable());
        let nothing = Resources::default();
        let total = agent.map_or(&nothing, |agent| agent.total());
        let operation = operation.with_volumes_of(total);
        may_operate(&self.acls, principal, &operation, total)?;
        let Some(agent) = agent else {
            return Err(Refusal::BadRequest(format!(
                "No agent found with specified ID: '{id}' is not registered; `mezzo agents` lists them"
            )));
        };
        let name = operation.kind().as_str_name();
        let context = validation::operation::Context {
            caller: validation::operation::Caller::Operator,
            principal,
            total: agent.total(),
            used: &self.used_volumes(id),
        };
        validation::operation::check(&operation, &context).map_err(|message| {
            Refusal::BadRequest(format!("Invalid {name} operation on agent '{id}': {message}"))
        })?;
        if let Some(shortage) = &self.shortage {
            return Err(Refusal::Unavailable(shortage.clone()));
        }
        let Some(link) = agent.link() else {
            return Err(Refusal::Conflict(format!(
                "agent '{id}' is disconnected: try again after the agent has reconnected"
            )));
        };
        let steps = operation.conversions();
        agent.total_after(&steps).map_err(|error| {
            Refusal::Conflict(format!("{name} cannot be applied to agent '{id}': {error}"))
        })?;
        let limited_roles = self.check_quota_limits(principal, &operation)?;
        self.free(now, id, &steps).map_err(|message| {
            Refusal::Conflict(format!("{name} cannot be applied to agent '{id}': {message}"))
        })?;
        for role in &limited_roles {
            self.rescind_above_limit(now, role);
        }
        let Some((placement, message)) = self.begin_operation(None, id, None, &operation) else {
            return Err(Refusal::Conflict(format!(
                "cannot apply the operation: agent '{id}' has been removed"
            )));
        };
        let operations = vec![placement];
        let position =
            self.output.persist(CommandKind::PutOperations(PutOperations { operations }));
        self.offer_after(id, position);
        self.output.send_agent(link, message, position);
        self.view_agent(id);
        Ok(position)
    }

    /// Applies the conversions of an operator's operation, such as RESERVE, in the allocator. If the needed resources
    /// are in outstanding offers, rescinds such offers one by one until enough is free.
    fn free(&mut self, now: Now, id: &AgentId, steps: &[Conversion]) -> Result<(), String> {
        let Some(agent) = self.agents.get(id) else { return Ok(()) };
        let mut offers: Vec<OfferId> = agent.offers().iter().cloned().collect();
        loop {
            let error = match self.allocator.convert_available(now, id, steps) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            let helps = |offer: &OfferId| {
                let offer = self.offers.get(offer);
                offer.is_some_and(|offer| touches(steps, &offer.resources.unallocated()))
            };
            let Some(next) = offers.iter().position(helps) else {
                return Err(format!(
                    "{error}; an operator's call cannot change resources that are in use by tasks or \
                     executors: stop those tasks and executors, or request less"
                ));
            };
            let offer = offers.swap_remove(next);
            self.rescind_offer(now, &offer);
        }
    }
}
