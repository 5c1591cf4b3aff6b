//! The operator API over gRPC: the calls of the HTTP API, plus Mezzo's extensions.

use mezzo_access::{AuditGuard, Caller};
use mezzo_master_core::Answer;
use mezzo_proto::json;
use mezzo_proto::v1::master::operator_server::Operator;
use mezzo_proto::v1::master::{
    Call, Event, IssueAgentTokenRequest, IssueAgentTokenResponse, KillTaskRequest,
    KillTaskResponse, ListPageRequest, ListPageResponse, ResizeTaskRequest, ResizeTaskResponse,
    Response as OperatorResponse, SubscribeRequest,
};
use mezzo_types::{FrameworkId, TaskId};
use tonic::{Request, Response, Status};

use super::Context;
use super::operator::{invoke, uninterrupted};
use super::refusal::to_grpc;
use super::scheduler_grpc::unavailable;

#[derive(Debug, Clone)]
pub(crate) struct Api {
    context: Context,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }
}

#[tonic::async_trait]
impl Operator for Api {
    async fn invoke(&self, request: Request<Call>) -> Result<Response<OperatorResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let response =
            invoke(&self.context, request.into_inner(), &caller).await.map_err(to_grpc)?;
        Ok(Response::new(response.unwrap_or_default()))
    }

    type ListStream = futures::stream::Empty<Result<OperatorResponse, Status>>;

    /// Never called: [`OperatorService`](super::operator_service::OperatorService) handles this
    /// method.
    async fn list(&self, _: Request<Call>) -> Result<Response<Self::ListStream>, Status> {
        Err(Status::internal(
            "internal error: the gRPC method List was routed to the wrong handler",
        ))
    }

    /// Never called: [`OperatorService`](super::operator_service::OperatorService) handles this
    /// method.
    async fn list_page(
        &self,
        _: Request<ListPageRequest>,
    ) -> Result<Response<ListPageResponse>, Status> {
        Err(Status::internal(
            "internal error: the gRPC method ListPage was routed to the wrong handler",
        ))
    }

    type SubscribeStream = futures::stream::Empty<Result<Event, Status>>;

    /// Never called: [`OperatorService`](super::operator_service::OperatorService) intercepts
    /// `Subscribe` requests before they reach this implementation.
    async fn subscribe(
        &self,
        _: Request<SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        Err(Status::internal(
            "internal error: the gRPC method Subscribe was routed to the wrong handler",
        ))
    }

    async fn kill_task(
        &self,
        request: Request<KillTaskRequest>,
    ) -> Result<Response<KillTaskResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let request = request.into_inner();
        let handle = self.context.handle_for(&request)?;
        let task = request
            .task_id
            .ok_or_else(|| Status::invalid_argument("task_id is missing: name the task to kill"))?;

        let audit = AuditGuard::new(&caller, format!("KILL_TASK {}", json::to_string(&task)));
        let framework = request.framework_id.as_ref().map(FrameworkId::from);
        let task = TaskId::from(&task);
        let policy = request.kill_policy;
        let audited = async move {
            let result = handle.kill_task(caller.principal(), framework, task, policy).await;
            if let Ok(outcome) = &result {
                audit.log_outcome(outcome);
            }
            result
        };

        let result = uninterrupted(audited).await.map_err(unavailable)?;
        match result {
            Ok(Answer::Killing { framework, agent }) => Ok(Response::new(KillTaskResponse {
                framework_id: Some((&framework).into()),
                agent_id: Some((&agent).into()),
            })),
            Ok(_) => Ok(Response::new(KillTaskResponse::default())),
            Err(refusal) => Err(to_grpc(refusal)),
        }
    }

    async fn resize_task(
        &self,
        request: Request<ResizeTaskRequest>,
    ) -> Result<Response<ResizeTaskResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let handle = self.context.handle_for(request.get_ref())?;
        let ResizeTaskRequest { framework_id, task_id, size } = request.into_inner();
        let task = task_id.ok_or_else(|| {
            Status::invalid_argument("task_id is missing: name the task to resize")
        })?;
        let framework = framework_id.as_ref().map(FrameworkId::from);
        let size = size.unwrap_or_default();

        let audit = AuditGuard::new(
            &caller,
            format!("RESIZE_TASK {} {}", json::to_string(&task), json::to_string(&size)),
        );
        let audited = async move {
            let result =
                handle.resize_task(caller.principal(), framework, (&task).into(), size).await;
            if let Ok(outcome) = &result {
                audit.log_outcome(outcome);
            }
            result
        };

        match uninterrupted(audited).await.map_err(unavailable)? {
            Ok(Answer::Resized(size)) => Ok(Response::new(ResizeTaskResponse { size: Some(size) })),
            Ok(_) => Ok(Response::new(ResizeTaskResponse::default())),
            Err(refusal) => Err(to_grpc(refusal)),
        }
    }

    /// Issues a token with which the caller can call an agent. No permission is needed, because the
    /// token only authenticates the caller; the agent authorizes each request.
    async fn issue_agent_token(
        &self,
        request: Request<IssueAgentTokenRequest>,
    ) -> Result<Response<IssueAgentTokenResponse>, Status> {
        let caller = Caller::of(request.extensions());
        let agent = request
            .into_inner()
            .agent_id
            .ok_or_else(|| Status::invalid_argument("agent_id is missing: name the agent"))?
            .value;
        let Some(principal) = caller.name() else {
            return Ok(Response::new(IssueAgentTokenResponse::default()));
        };

        let token = self.context.agent_keys.issue(&agent, principal).ok_or_else(|| {
            Status::not_found(format!(
                "agent '{agent}' is not connected to the leading master; run `mezzo agents` to \
                 list the agents"
            ))
        })?;
        Ok(Response::new(IssueAgentTokenResponse { token }))
    }
}
