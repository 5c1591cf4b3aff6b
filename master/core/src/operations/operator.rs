//! Operations that operators apply to unused resources of an agent.

use std::sync::Arc;

use mezzo_proto::storage::v1::PutOperations;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1;
use mezzo_types::{
    AgentId, Conversion, ConversionError, Now, OfferId, ResourceOperation, Resources,
};

use super::consumes_any;
use crate::authorization::{may_apply_operation, may_rescind};
use crate::effect::Answer;
use crate::input::RequestId;
use crate::master::Master;
use crate::refusal::{Refusal, conflict, invalid};
use crate::validation;

impl Master {
    /// Handles RESERVE_RESOURCES and related calls, and replies once the operation is committed. As
    /// in Mesos, offers are rescinded one by one until enough resources are free. Offers are kept
    /// unless the caller [may rescind](may_rescind) them.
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
        crate::size::check_parsing_cost(std::slice::from_ref(operation))?;
        let operation = ResourceOperation::from_proto(operation).map_err(|error| {
            let name = operation.r#type().as_str_name();
            invalid!("Invalid {name} operation on agent '{id}': {error}")
        })?;

        let agent = self.agents.get(id).filter(|a| !a.is_unreachable());
        let empty = Resources::default();
        let total = agent.map_or(&empty, |agent| agent.total());
        let operation = operation.with_volumes_of(total);
        may_apply_operation(&self.acls, principal, &operation, total)?;
        let Some(agent) = agent else {
            return Err(invalid!(
                "No agent found with specified ID: '{id}' is not registered; `mezzo agents` lists them"
            ));
        };

        let name = operation.kind().as_str_name();
        let context = validation::operation::Context {
            caller: validation::operation::Caller::Operator,
            principal,
            total: agent.total(),
            used: &self.used_volumes(id, &operation),
        };
        validation::operation::check(&operation, &context).map_err(|refusal| {
            refusal.context(format_args!("Invalid {name} operation on agent '{id}'"))
        })?;

        self.check_disk_space()?;
        let Some(link) = agent.link() else {
            return Err(conflict!(
                "agent '{id}' is disconnected: try again after the agent has reconnected"
            ));
        };

        let steps = operation.conversions();
        let not_applied = |refusal: Refusal| {
            refusal.context(format_args!("{name} cannot be applied to agent '{id}'"))
        };
        agent.total_after(&steps).map_err(not_applied)?;
        agent.operations().backlog.check(principal, operation.kind()).map_err(not_applied)?;

        let acls = Arc::clone(&self.acls);
        let rescindable = |role: &str| may_rescind(&acls, principal, &operation, role);
        self.check_quotas(principal, &operation, &rescindable)?;
        self.convert_or_rescind(now, id, &steps, &rescindable).map_err(not_applied)?;
        self.rescind_for_reservation(now, principal, &operation, &rescindable);

        let Some((placement, message)) =
            self.begin_operation(None, principal, id, None, &operation)
        else {
            return Err(conflict!("cannot apply the operation: agent '{id}' has been removed"));
        };

        let operations = vec![placement];
        let position =
            self.output.persist(CommandKind::PutOperations(PutOperations { operations }));
        self.offer_after(id, position);
        self.output.send_agent(link, message, position);
        self.view_agent(id);
        Ok(position)
    }

    /// Applies an operator's operation, such as RESERVE, to the agent's free resources in the
    /// allocator. If the needed resources are currently offered, rescinds offers one by one until
    /// enough is free. An offer is rescinded only if `rescindable` returns true for its role.
    fn convert_or_rescind(
        &mut self,
        now: Now,
        id: &AgentId,
        steps: &[Conversion],
        rescindable: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let mut offers = self.offers_to_rescind(id, steps, rescindable)?.into_iter();
        while let Err(error) = self.allocator.convert_available(now, id, steps) {
            let offer = offers.next().ok_or_else(|| in_use(&error))?;
            self.rescind_offer(now, &offer);
        }
        Ok(())
    }

    /// Returns the agent's offers to `rescindable` roles that hold resources which `steps` consume.
    /// Fails if rescinding all these offers would not free enough, so that a refused call rescinds
    /// nothing.
    fn offers_to_rescind(
        &self,
        id: &AgentId,
        steps: &[Conversion],
        rescindable: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<OfferId>, Refusal> {
        let (Some(agent), Some(mut obtainable)) =
            (self.agents.get(id), self.allocator.available(id))
        else {
            return Ok(Vec::new());
        };

        let mut offers = Vec::new();
        let mut protected = Resources::default();
        for offer_id in agent.offers().iter() {
            let Some(offer) = self.offers.get(offer_id) else { continue };
            let resources = offer.resources.unallocated();
            if !rescindable(&offer.role) {
                protected += &resources;
            } else if consumes_any(steps, &resources) {
                obtainable += &resources;
                offers.push(offer_id.clone());
            }
        }

        let steps = Vec::from_iter(steps.iter().map(Conversion::unallocated));
        if obtainable.convert(&steps).is_ok() {
            return Ok(offers);
        }

        // Tell resources that are in use from resources in offers that may not be rescinded.
        (obtainable + protected).convert(&steps).map_err(|error| in_use(&error))?;
        Err(conflict!(
            "the resources are offered to a role whose offers the caller may not rescind: try again \
             later, or let a framework apply the operation to an offer"
        ))
    }
}

/// Returns the refusal of an operation that would fail even if all offers of the agent were
/// rescinded.
fn in_use(error: &ConversionError) -> Refusal {
    conflict!(
        "{error}; an operator's call cannot change resources that are in use by tasks or \
         executors: stop those tasks and executors, or request less"
    )
}
