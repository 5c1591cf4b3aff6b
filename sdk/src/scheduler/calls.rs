//! The sending half of a subscription.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::error::{CallError, ServerKind};
use crate::link::Command;
use crate::scheduler::api::Api;
use crate::task::kill_policy;
use crate::v1::scheduler::{Call, OfferConstraints, call};
use crate::v1::{self, offer};

/// Sends a framework's calls to the master. Cheap to clone. Calls may be concurrent; the master
/// handles them in the order in which they are sent.
///
/// Every method returns when the master responds. Success means that the master accepted the call.
/// Events report the effect later.
///
/// # Errors
/// All methods return [`CallError`] if the master refuses the call, the connection is lost, or the
/// subscription has ended.
#[derive(Clone)]
pub struct Calls {
    commands: mpsc::Sender<Command<Api>>,
    framework_id: v1::FrameworkId,
}

impl std::fmt::Debug for Calls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Calls")
            .field("framework_id", &self.framework_id.value)
            .finish_non_exhaustive()
    }
}

impl Calls {
    pub(crate) fn new(commands: mpsc::Sender<Command<Api>>, framework_id: v1::FrameworkId) -> Self {
        Calls { commands, framework_id }
    }

    /// The framework's id.
    pub fn framework_id(&self) -> &v1::FrameworkId {
        &self.framework_id
    }

    /// Launches tasks on an offer. Unused resources may be offered again immediately. If `tasks` is
    /// empty, declines the offer for the master's default refusal time of 5 s.
    pub async fn launch(
        &self,
        offer: &v1::Offer,
        tasks: Vec<v1::TaskInfo>,
    ) -> Result<(), CallError> {
        if tasks.is_empty() {
            return self.decline(vec![offer.id.clone()], None).await;
        }
        let launch = offer::Operation {
            r#type: Some(offer::operation::Type::Launch as i32),
            launch: Some(offer::operation::Launch { task_infos: tasks }),
            ..Default::default()
        };
        self.accept(vec![offer.id.clone()], vec![launch], Some(Duration::ZERO)).await
    }

    /// Launches a [pod](crate::Pod) or a further group of its tasks. Unused resources may be
    /// offered again immediately.
    pub async fn launch_group(
        &self,
        offer: &v1::Offer,
        group: offer::operation::LaunchGroup,
    ) -> Result<(), CallError> {
        let launch = crate::operation::launch_group(group.executor, group.task_group.tasks);
        self.accept(vec![offer.id.clone()], vec![launch], Some(Duration::ZERO)).await
    }

    /// Applies operations to offers, which must all be from one agent. The master does not offer
    /// the unused resources to this framework again for the duration `refuse` (default: 5 s). If
    /// the master refuses the call, the SDK declines the offers.
    pub async fn accept(
        &self,
        offer_ids: Vec<v1::OfferId>,
        operations: Vec<offer::Operation>,
        refuse: Option<Duration>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Accept as i32),
            accept: Some(call::Accept { offer_ids, operations, filters: filters(refuse) }),
            ..Default::default()
        })
        .await
    }

    /// Declines offers. The master does not offer their resources to this framework again for the
    /// duration `refuse` (default: 5 s).
    pub async fn decline(
        &self,
        offer_ids: Vec<v1::OfferId>,
        refuse: Option<Duration>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Decline as i32),
            decline: Some(call::Decline { offer_ids, filters: filters(refuse) }),
            ..Default::default()
        })
        .await
    }

    /// Resumes offers and clears decline filters for `roles`. An empty list means all roles.
    pub async fn revive(&self, roles: Vec<String>) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Revive as i32),
            revive: Some(call::Revive { roles }),
            ..Default::default()
        })
        .await
    }

    /// Stops offers for `roles`. An empty list means all roles.
    pub async fn suppress(&self, roles: Vec<String>) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Suppress as i32),
            suppress: Some(call::Suppress { roles }),
            ..Default::default()
        })
        .await
    }

    /// States up to 32 kinds of tasks that wait for offers in `role`, and replaces the role's
    /// earlier demands; see [`Task::waiting`](crate::Task::waiting). The master rescinds unused
    /// offers of other frameworks for these tasks.
    ///
    /// Repeat the call after each [`Event::Subscribed`](crate::Event::Subscribed), and withdraw a
    /// demand before launching its last task.
    pub async fn demand(
        &self,
        role: impl Into<String>,
        demands: Vec<v1::scheduler::Demand>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Demand as i32),
            demand: Some(Box::new(call::Demands {
                role: role.into(),
                demands,
                limit_offers: None,
            })),
            ..Default::default()
        })
        .await
    }

    /// Kills a task. The request can be lost if the agent fails, so repeat it until a terminal
    /// update arrives. `grace` overrides the task's time between SIGTERM and SIGKILL.
    pub async fn kill(
        &self,
        task_id: v1::TaskId,
        agent_id: Option<v1::AgentId>,
        grace: Option<Duration>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Kill as i32),
            kill: Some(call::Kill { task_id, agent_id, kill_policy: grace.map(kill_policy) }),
            ..Default::default()
        })
        .await
    }

    /// Changes the CPUs or the memory of a running task; see [`TaskSize`](crate::TaskSize). A
    /// `TASK_RUNNING` update with `size` reports success. With an `operation_id`, an
    /// [`Event::OperationUpdate`](crate::Event::OperationUpdate) reports success or failure. The
    /// master refuses growth that does not fit with status 409.
    pub async fn resize(
        &self,
        task_id: v1::TaskId,
        size: impl Into<v1::TaskSize>,
        operation_id: Option<v1::OperationId>,
    ) -> Result<(), CallError> {
        let v1::TaskSize { resources, limits } = size.into();
        self.call(Call {
            r#type: Some(call::Type::Resize as i32),
            resize: Some(Box::new(call::Resize { operation_id, task_id, resources, limits })),
            ..Default::default()
        })
        .await
    }

    /// Places tasks on their agents atomically and without offers. An
    /// [`Event::CommitResult`](crate::Event::CommitResult) with this `id` follows.
    /// [`Gangs`](crate::Gangs) also chooses the agents and retries.
    pub async fn commit(
        &self,
        id: impl Into<String>,
        role: impl Into<String>,
        tasks: Vec<v1::TaskInfo>,
    ) -> Result<(), CallError> {
        self.call(commit(id.into(), role.into(), tasks)).await
    }

    /// Acknowledges a task status update.
    pub async fn acknowledge(&self, status: &v1::TaskStatus) -> Result<(), CallError> {
        match acknowledgement(status) {
            Some(call) => self.call(call).await,
            None => Err(CallError::Invalid {
                call: "ACKNOWLEDGE",
                requirement: "a status with a uuid and an agent id",
            }),
        }
    }

    /// Queues a call without waiting for the response. Drops the call if the subscription has
    /// ended. Cancel-safe: if the future is dropped before it completes, the call has not been
    /// queued.
    pub async fn queue(&self, call: Call) {
        drop(self.pipeline(call).await);
    }

    /// Acknowledges an operation status update.
    pub async fn acknowledge_operation(
        &self,
        status: &v1::OperationStatus,
    ) -> Result<(), CallError> {
        match operation_acknowledgement(status) {
            Some(call) => self.call(call).await,
            None => Err(CallError::Invalid {
                call: "ACKNOWLEDGE_OPERATION_STATUS",
                requirement: "a status with a uuid and an operation id",
            }),
        }
    }

    /// Requests the state of `tasks` once. An empty list means all tasks that the master knows.
    /// Results arrive as updates without a uuid. The master skips tasks whose state it cannot know
    /// yet; use [`crate::Events::reconcile`] to retry automatically.
    pub async fn reconcile(
        &self,
        tasks: impl IntoIterator<Item = (v1::TaskId, Option<v1::AgentId>)>,
    ) -> Result<(), CallError> {
        self.call(reconciliation(tasks)).await
    }

    /// Requests the state of `operations`. An empty list means all operations that the master
    /// knows. Results arrive as operation updates without a uuid.
    pub async fn reconcile_operations(
        &self,
        operations: impl IntoIterator<Item = call::reconcile_operations::Operation>,
    ) -> Result<(), CallError> {
        let operations = operations.into_iter().collect();
        self.call(Call {
            r#type: Some(call::Type::ReconcileOperations as i32),
            reconcile_operations: Some(call::ReconcileOperations { operations }),
            ..Default::default()
        })
        .await
    }

    /// Accepts inverse offers, which are the master's requests to release resources before
    /// maintenance. The framework must then release the resources itself. The master does not
    /// repeat the request within the duration `refuse`.
    pub async fn accept_inverse_offers(
        &self,
        offer_ids: Vec<v1::OfferId>,
        refuse: Option<Duration>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::AcceptInverseOffers as i32),
            accept_inverse_offers: Some(call::AcceptInverseOffers {
                inverse_offer_ids: offer_ids,
                filters: filters(refuse),
            }),
            ..Default::default()
        })
        .await
    }

    /// Declines inverse offers, which are the master's requests to release resources before
    /// maintenance. The maintenance may happen anyway. The master does not repeat the request
    /// within the duration `refuse`.
    pub async fn decline_inverse_offers(
        &self,
        offer_ids: Vec<v1::OfferId>,
        refuse: Option<Duration>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::DeclineInverseOffers as i32),
            decline_inverse_offers: Some(call::DeclineInverseOffers {
                inverse_offer_ids: offer_ids,
                filters: filters(refuse),
            }),
            ..Default::default()
        })
        .await
    }

    /// Requests specific resources. The master accepts the call, but it has no effect on offers.
    pub async fn request(&self, requests: Vec<v1::Request>) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Request as i32),
            request: Some(call::Request { requests }),
            ..Default::default()
        })
        .await
    }

    /// Sends data to an executor. Delivery is not guaranteed.
    pub async fn message(
        &self,
        agent_id: v1::AgentId,
        executor_id: v1::ExecutorId,
        data: Vec<u8>,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Message as i32),
            message: Some(call::Message { agent_id, executor_id, data: data.into() }),
            ..Default::default()
        })
        .await
    }

    /// Shuts down an executor and all its tasks.
    pub async fn shutdown_executor(
        &self,
        agent_id: v1::AgentId,
        executor_id: v1::ExecutorId,
    ) -> Result<(), CallError> {
        self.call(Call {
            r#type: Some(call::Type::Shutdown as i32),
            shutdown: Some(call::Shutdown { executor_id, agent_id }),
            ..Default::default()
        })
        .await
    }

    /// Replaces the framework's description, its suppressed roles and its offer constraints.
    pub async fn update_framework(
        &self,
        framework: impl Into<v1::FrameworkInfo>,
        suppressed_roles: Vec<String>,
        offer_constraints: Option<OfferConstraints>,
    ) -> Result<(), CallError> {
        let mut framework_info = framework.into();
        framework_info.id = Some(self.framework_id.clone());
        self.call(Call {
            r#type: Some(call::Type::UpdateFramework as i32),
            update_framework: Some(Box::new(call::UpdateFramework {
                framework_info,
                suppressed_roles,
                offer_constraints,
            })),
            ..Default::default()
        })
        .await
    }

    /// Ends every task and removes the framework; its id cannot be used again. [`crate::Events`]
    /// then ends with [`crate::SubscriptionEnd::TornDown`].
    pub async fn teardown(&self) -> Result<(), CallError> {
        self.call(Call { r#type: Some(call::Type::Teardown as i32), ..Default::default() }).await
    }

    /// Sends any call, with the framework's id filled in.
    pub async fn call(&self, call: Call) -> Result<(), CallError> {
        self.pipeline(call).await.await
    }

    /// Like [`queue`](Self::queue), but returns a future for the response. Use it to send calls in
    /// order without waiting for each response.
    pub async fn pipeline(
        &self,
        mut call: Call,
    ) -> impl Future<Output = Result<(), CallError>> + use<> {
        let name = name_of(&call);
        call.framework_id = Some(self.framework_id.clone());
        let (reply, response) = oneshot::channel();
        let unanswered = match self.commands.send(Command { name, call, reply }).await {
            // The reply channel is dropped if the connection breaks before the response.
            Ok(()) => CallError::Disconnected { server: ServerKind::Master, call: name },
            Err(_) => CallError::Ended { call: name },
        };
        async { response.await.unwrap_or(Err(unanswered)) }
    }
}

fn name_of(call: &Call) -> &'static str {
    let kind = call.r#type.and_then(|number| call::Type::try_from(number).ok());
    kind.unwrap_or(call::Type::Unknown).as_str_name()
}

/// Builds the ACKNOWLEDGE call, or returns `None` if the status needs no acknowledgement.
pub(crate) fn acknowledgement(status: &v1::TaskStatus) -> Option<Call> {
    let acknowledge = call::Acknowledge {
        agent_id: status.agent_id.clone()?,
        task_id: status.task_id.clone(),
        uuid: status.uuid.clone()?,
    };
    Some(Call {
        r#type: Some(call::Type::Acknowledge as i32),
        acknowledge: Some(acknowledge),
        ..Default::default()
    })
}

/// Builds the ACKNOWLEDGE_OPERATION_STATUS call, or returns `None` if the status needs no
/// acknowledgement.
pub(crate) fn operation_acknowledgement(status: &v1::OperationStatus) -> Option<Call> {
    let acknowledge = call::AcknowledgeOperationStatus {
        agent_id: status.agent_id.clone(),
        resource_provider_id: status.resource_provider_id.clone(),
        uuid: status.uuid.as_ref()?.value.clone(),
        operation_id: status.operation_id.clone()?,
    };
    Some(Call {
        r#type: Some(call::Type::AcknowledgeOperationStatus as i32),
        acknowledge_operation_status: Some(acknowledge),
        ..Default::default()
    })
}

/// Builds the COMMIT call.
pub(crate) fn commit(id: String, role: String, tasks: Vec<v1::TaskInfo>) -> Call {
    let mut by_agent = BTreeMap::<String, Vec<v1::TaskInfo>>::new();
    for task in tasks {
        by_agent.entry(task.agent_id.value.clone()).or_default().push(task);
    }

    let agents = by_agent.into_iter().map(|(value, tasks)| call::commit::Agent {
        agent_id: v1::AgentId { value },
        operations: vec![crate::operation::launch(tasks)],
    });
    Call {
        r#type: Some(call::Type::Commit as i32),
        commit: Some(Box::new(call::Commit { id, role: Some(role), agents: agents.collect() })),
        ..Default::default()
    }
}

/// Builds the RECONCILE call. An empty list means all tasks.
pub(crate) fn reconciliation(
    tasks: impl IntoIterator<Item = (v1::TaskId, Option<v1::AgentId>)>,
) -> Call {
    let tasks = tasks
        .into_iter()
        .map(|(task_id, agent_id)| call::reconcile::Task { task_id, agent_id })
        .collect();
    Call {
        r#type: Some(call::Type::Reconcile as i32),
        reconcile: Some(call::Reconcile { tasks }),
        ..Default::default()
    }
}

fn filters(refuse: Option<Duration>) -> Option<v1::Filters> {
    refuse.map(|refuse| v1::Filters { refuse_seconds: Some(refuse.as_secs_f64()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_updates_with_a_uuid_can_be_acknowledged() {
        let mut status = v1::TaskStatus {
            agent_id: Some(v1::AgentId { value: "a".to_owned() }),
            ..Default::default()
        };
        assert!(acknowledgement(&status).is_none());
        status.uuid = Some(vec![7u8; 16].into());
        let call = acknowledgement(&status).expect("a call");
        assert_eq!(call.acknowledge.expect("body").uuid.as_ref(), [7u8; 16]);
    }
}
