//! The master's record of an operation on an agent's resources.

use mezzo_proto::storage::v1::OperationPlacement;
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_types::{AgentId, Conversion, FrameworkId, ResourceOperation, Uuid16};

use crate::size;
use crate::statistics::OperationCounts;
use crate::tasks::LaunchPosition;

/// An operation on an agent's resources, such as RESERVE. The master tracks it from the commit of
/// its registry record until it has ended. An operation with an id is kept longer, until the
/// framework acknowledges its terminal status.
#[derive(Debug)]
pub(crate) struct Operation {
    /// Identifies the operation between master and agent.
    pub(crate) uuid: Uuid16,
    /// `None` if an operator requested the operation.
    pub(crate) framework: Option<FrameworkId>,
    pub(crate) agent: AgentId,
    /// The operation as requested, with its resources in the form in which they were offered. `id`
    /// is set if the framework wants status updates for the operation.
    pub(crate) info: v1::offer::Operation,
    /// The conversions that the operation applies to the agent's resources, without allocation
    /// roles.
    pub(crate) steps: Vec<Conversion>,
    /// Sequence number among the launches and operations that were sent to the agent.
    pub(crate) order: LaunchPosition,
    latest: v1::OperationStatus,
    /// Status that waits for the framework's acknowledgement. It is sent again when the framework
    /// resubscribes.
    pub(crate) unacknowledged: Option<Box<v1::OperationStatus>>,
}

impl Operation {
    /// Restores an operation from its registry record. The registry has the outcome only of a
    /// resize, so any other operation starts as pending.
    pub(crate) fn from_placement(placement: &OperationPlacement) -> Option<Self> {
        let info = placement.info.clone()?;
        let steps = match info.resize {
            Some(_) => Vec::new(),
            None => ResourceOperation::from_proto(&info).ok()?.unallocated().conversions(),
        };
        let outcome = placement.outcome.and_then(|state| OperationState::try_from(state).ok());
        let agent = AgentId::from(placement.agent_id.as_str());
        let framework = placement.framework_id.as_str();

        Some(Self {
            uuid: Uuid16::from_slice(&placement.operation_uuid)?,
            framework: (!framework.is_empty()).then(|| FrameworkId::from(framework)),
            latest: status(
                &info,
                &agent,
                outcome.unwrap_or(OperationState::OperationPending),
                None,
            ),
            agent,
            steps,
            info,
            order: LaunchPosition {
                term: placement.launch_term,
                sequence: placement.launch_sequence,
            },
            unacknowledged: None,
        })
    }

    pub(crate) fn placement(&self) -> OperationPlacement {
        OperationPlacement {
            operation_uuid: self.uuid.as_bytes().to_vec().into(),
            framework_id: self.framework.as_ref().map(ToString::to_string).unwrap_or_default(),
            agent_id: self.agent.to_string(),
            info: Some(self.info.clone()),
            launch_term: self.order.term,
            launch_sequence: self.order.sequence,
            outcome: None,
        }
    }

    /// Creates a pending operation that is about to be sent to the agent.
    pub(crate) fn begin(
        uuid: Uuid16,
        framework: Option<FrameworkId>,
        agent: AgentId,
        info: v1::offer::Operation,
        steps: Vec<Conversion>,
        order: LaunchPosition,
    ) -> Self {
        let latest = status(&info, &agent, OperationState::OperationPending, None);
        Self { uuid, framework, agent, info, steps, order, latest, unacknowledged: None }
    }

    /// Returns the newest status.
    pub(crate) fn latest(&self) -> &v1::OperationStatus {
        &self.latest
    }

    /// Stores a newer status and updates the per-state counts.
    pub(crate) fn set_latest(&mut self, latest: v1::OperationStatus, counts: &OperationCounts) {
        counts.count_transition(self.info.r#type(), self.latest.state(), latest.state());
        self.latest = latest;
    }

    pub(crate) fn ended(&self) -> bool {
        is_terminal(self.latest.state())
    }

    /// Returns the id that the framework set to request feedback.
    pub(crate) fn id(&self) -> Option<&str> {
        self.info.id.as_ref().map(|id| id.value.as_str())
    }

    /// Creates a master-generated status, which is neither acknowledged nor retried.
    pub(crate) fn status(&self, state: OperationState, message: &str) -> v1::OperationStatus {
        status(&self.info, &self.agent, state, Some(message))
    }

    /// Returns a copy of an agent's operation status that has a bounded size, for the master to
    /// store and forward. The memory for statuses was charged to the principal's budget when the
    /// operation began, so an agent must not be able to make a status arbitrarily large.
    pub(crate) fn reported_status(&self, reported: &v1::OperationStatus) -> v1::OperationStatus {
        let uuid = reported.uuid.as_ref();
        v1::OperationStatus {
            message: reported.message.as_deref().map(size::shortened),
            uuid: uuid.filter(|uuid| uuid.value.len() <= size::STATUS_ID_BYTES_MAX).cloned(),
            ..status(&self.info, &self.agent, reported.state(), None)
        }
    }

    /// Returns the operation in the form of `GET_OPERATIONS`.
    pub(crate) fn to_view(&self) -> v1::Operation {
        let pending = self.latest.state() == OperationState::OperationPending;
        v1::Operation {
            framework_id: self.framework.as_ref().map(Into::into),
            agent_id: Some((&self.agent).into()),
            info: self.info.clone(),
            latest_status: self.latest.clone(),
            statuses: if pending { Vec::new() } else { vec![self.latest.clone()] },
            uuid: v1::Uuid { value: self.uuid.as_bytes().to_vec().into() },
        }
    }
}

fn status(
    info: &v1::offer::Operation,
    agent: &AgentId,
    state: OperationState,
    message: Option<&str>,
) -> v1::OperationStatus {
    v1::OperationStatus {
        operation_id: info.id.clone(),
        state: state as i32,
        message: message.map(str::to_owned),
        agent_id: Some(agent.into()),
        ..v1::OperationStatus::default()
    }
}

/// Returns whether the state is final (Mesos: `isTerminalState`).
pub(crate) fn is_terminal(state: OperationState) -> bool {
    match state {
        OperationState::OperationFinished
        | OperationState::OperationFailed
        | OperationState::OperationError
        | OperationState::OperationDropped
        | OperationState::OperationGoneByOperator => true,
        OperationState::OperationUnsupported
        | OperationState::OperationPending
        | OperationState::OperationUnreachable
        | OperationState::OperationRecovering
        | OperationState::OperationUnknown => false,
    }
}
