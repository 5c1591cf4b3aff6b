//! A fake master and agent that speak the real protocol but start no processes. A task simulates
//! its command: `exit N`, `signal N` or `sleep` (until it is killed).

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use mezzo_sdk::v1::scheduler::connect_response::Message;
use mezzo_sdk::v1::scheduler::scheduler_server::{Scheduler, SchedulerServer};
use mezzo_sdk::v1::scheduler::{
    Call, CallResult, ConnectRequest, ConnectResponse, Event, call, event,
};
use mezzo_sdk::v1::task_status::{Reason, Source, Termination};
use mezzo_sdk::v1::{self, TaskInfo, TaskState, TaskStatus};
use mezzo_sdk::v1::{agent, master};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

/// An event that the fake master observed.
#[derive(Debug, Clone, PartialEq)]
pub enum MasterObservation {
    Subscribed(v1::FrameworkInfo),
    Launched(Box<TaskInfo>),
    Declined,
    Killed(String),
    TornDown,
    /// The framework's stream ended.
    Disconnected,
}

pub struct FakeCluster {
    pub master: String,
    pub observations: mpsc::UnboundedReceiver<MasterObservation>,
}

impl FakeCluster {
    /// Starts a cluster whose only agent offers `cpus` CPUs.
    pub async fn start(cpus: f64) -> Self {
        let agent_address = serve(|mut server| {
            server.add_service(agent::operator_server::OperatorServer::new(FakeAgent::default()))
        })
        .await;

        let (sender, observations) = mpsc::unbounded_channel();
        let scheduler = FakeScheduler { cpus, observations: sender };
        let operator = FakeOperator { agent_address };
        let master = serve(|mut server| {
            server
                .add_service(SchedulerServer::new(scheduler))
                .add_service(master::operator_server::OperatorServer::new(operator))
        })
        .await;
        FakeCluster { master, observations }
    }

    /// Waits for the next event that `pick` accepts.
    pub async fn wait_for<T>(
        &mut self,
        mut pick: impl FnMut(&MasterObservation) -> Option<T>,
    ) -> T {
        loop {
            let observation = self.observations.recv().await.expect("the cluster runs");
            if let Some(picked) = pick(&observation) {
                return picked;
            }
        }
    }
}

async fn serve(
    services: impl FnOnce(tonic::transport::Server) -> tonic::transport::server::Router,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let address = listener.local_addr().expect("address").to_string();
    let router = services(tonic::transport::Server::builder());
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

struct FakeScheduler {
    cpus: f64,
    observations: mpsc::UnboundedSender<MasterObservation>,
}

type ResponseSender = mpsc::Sender<Result<ConnectResponse, Status>>;

#[tonic::async_trait]
impl Scheduler for FakeScheduler {
    type ConnectStream = ReceiverStream<Result<ConnectResponse, Status>>;

    async fn connect(
        &self,
        request: Request<Streaming<ConnectRequest>>,
    ) -> Result<Response<Self::ConnectStream>, Status> {
        let (responses, stream) = mpsc::channel(1024);
        let mut calls = request.into_inner();
        let mut subscription = Subscription {
            cpus: self.cpus,
            observations: self.observations.clone(),
            responses,
            role: None,
            tasks: HashMap::new(),
        };

        tokio::spawn(async move {
            while let Ok(Some(request)) = calls.message().await {
                let call = request.call.expect("a call");
                subscription
                    .send(Message::Result(CallResult {
                        seq: request.seq,
                        code: 202,
                        message: String::new(),
                    }))
                    .await;
                subscription.handle(call).await;
            }
            subscription.record(MasterObservation::Disconnected);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

struct Subscription {
    cpus: f64,
    observations: mpsc::UnboundedSender<MasterObservation>,
    responses: ResponseSender,
    role: Option<String>,
    /// Tasks that run until they are killed.
    tasks: HashMap<String, TaskInfo>,
}

impl Subscription {
    fn record(&self, observation: MasterObservation) {
        // Ignore the error: the test may have finished and dropped the receiver.
        let _ = self.observations.send(observation);
    }

    async fn send(&self, message: Message) {
        let _ = self.responses.send(Ok(ConnectResponse { message: Some(message) })).await;
    }

    async fn send_event(&self, kind: event::Type, event: Event) {
        self.send(Message::Event(Box::new(Event { r#type: Some(kind as i32), ..event }))).await;
    }

    async fn handle(&mut self, call: Call) {
        match call.r#type() {
            call::Type::Subscribe => {
                let subscribe = call.subscribe.expect("body");
                self.role = subscribe.framework_info.roles.first().cloned();
                self.record(MasterObservation::Subscribed(subscribe.framework_info));

                let subscribed = event::Subscribed {
                    framework_id: v1::FrameworkId { value: "framework-1".to_owned() },
                    ..Default::default()
                };
                let event = Event { subscribed: Some(Box::new(subscribed)), ..Default::default() };
                self.send_event(event::Type::Subscribed, event).await;
                self.send_offer().await;
            }
            call::Type::Accept => {
                for operation in call.accept.expect("body").operations {
                    for task in operation.launch.expect("LAUNCH").task_infos {
                        self.launch(task).await;
                    }
                }
                self.send_offer().await;
            }
            call::Type::Decline => self.record(MasterObservation::Declined),
            call::Type::Kill => {
                let id = call.kill.expect("body").task_id.value;
                self.record(MasterObservation::Killed(id.clone()));
                if let Some(task) = self.tasks.remove(&id) {
                    let termination = Termination { signal: Some(15), ..Default::default() };
                    self.send_update(&task, TaskState::TaskKilled, Some(termination), None).await;
                }
            }
            call::Type::Teardown => self.record(MasterObservation::TornDown),
            _ => {}
        }
    }

    async fn send_offer(&self) {
        let scalar = |name: &str, value: f64| v1::Resource {
            name: name.to_owned(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        };
        let offer = v1::Offer {
            id: v1::OfferId { value: "offer".to_owned() },
            agent_id: v1::AgentId { value: "agent-1".to_owned() },
            hostname: "node1".to_owned(),
            resources: vec![scalar("cpus", self.cpus), scalar("mem", 4096.0)],
            allocation_info: Some(v1::resource::AllocationInfo { role: self.role.clone() }),
            ..Default::default()
        };

        let offers = Some(event::Offers { offers: vec![offer] });
        self.send_event(event::Type::Offers, Event { offers, ..Default::default() }).await;
    }

    async fn launch(&mut self, task: TaskInfo) {
        self.record(MasterObservation::Launched(Box::new(task.clone())));
        let arguments = task.command.clone().expect("command").arguments;
        let number = arguments.get(1).map(|number| number.parse().expect("a number"));

        self.send_update(&task, TaskState::TaskRunning, None, None).await;
        match arguments[0].as_str() {
            "exit" => {
                let termination = Termination { exit_code: number, ..Default::default() };
                let state = match number {
                    Some(0) => TaskState::TaskFinished,
                    _ => TaskState::TaskFailed,
                };
                let message = format!("Command exited with status {}", number.unwrap_or(0));
                self.send_update(&task, state, Some(termination), Some(message)).await;
            }
            "signal" => {
                let termination = Termination { signal: number, ..Default::default() };
                self.send_update(&task, TaskState::TaskFailed, Some(termination), None).await;
            }
            _ => {
                self.tasks.insert(task.task_id.value.clone(), task);
            }
        }
    }

    async fn send_update(
        &self,
        task: &TaskInfo,
        state: TaskState,
        termination: Option<Termination>,
        message: Option<String>,
    ) {
        let status = TaskStatus {
            task_id: task.task_id.clone(),
            agent_id: Some(task.agent_id.clone()),
            state: state as i32,
            source: Some(Source::Executor as i32),
            reason: message.is_some().then_some(Reason::CommandExecutorFailed as i32),
            uuid: Some(vec![1; 16].into()),
            termination,
            message,
            ..Default::default()
        };
        let update = Some(event::Update { status });
        self.send_event(event::Type::Update, Event { update, ..Default::default() }).await;
    }
}

struct FakeOperator {
    agent_address: String,
}

#[tonic::async_trait]
impl master::operator_server::Operator for FakeOperator {
    async fn invoke(
        &self,
        request: Request<master::Call>,
    ) -> Result<Response<master::Response>, Status> {
        if request.into_inner().r#type() != master::call::Type::GetAgents {
            return Err(Status::unimplemented("only GET_AGENTS here"));
        }

        let agent = master::response::get_agents::Agent {
            agent_info: v1::AgentInfo {
                id: Some(v1::AgentId { value: "agent-1".to_owned() }),
                hostname: "node1.invalid".to_owned(),
                ..Default::default()
            },
            active: true,
            pid: Some(format!("slave(1)@{}", self.agent_address)),
            ..Default::default()
        };
        let get_agents = master::response::GetAgents { agents: vec![agent], ..Default::default() };
        Ok(Response::new(master::Response { get_agents: Some(get_agents), ..Default::default() }))
    }

    type ListStream = tokio_stream::Once<Result<master::Response, Status>>;

    async fn list(
        &self,
        request: Request<master::Call>,
    ) -> Result<Response<Self::ListStream>, Status> {
        let response = self.invoke(request).await?.into_inner();
        Ok(Response::new(tokio_stream::once(Ok(response))))
    }

    async fn list_page(
        &self,
        _: Request<master::ListPageRequest>,
    ) -> Result<Response<master::ListPageResponse>, Status> {
        Err(Status::unimplemented("no pages here"))
    }

    async fn kill_task(
        &self,
        _: Request<master::KillTaskRequest>,
    ) -> Result<Response<master::KillTaskResponse>, Status> {
        Err(Status::not_found("no task here"))
    }

    async fn resize_task(
        &self,
        _: Request<master::ResizeTaskRequest>,
    ) -> Result<Response<master::ResizeTaskResponse>, Status> {
        Err(Status::not_found("no task here"))
    }

    async fn issue_agent_token(
        &self,
        _: Request<master::IssueAgentTokenRequest>,
    ) -> Result<Response<master::IssueAgentTokenResponse>, Status> {
        Err(Status::unimplemented("no agent tokens here"))
    }

    type SubscribeStream = tokio_stream::Empty<Result<master::Event, Status>>;

    async fn subscribe(
        &self,
        _: Request<master::SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        Err(Status::unimplemented("nothing changes here"))
    }
}

/// Aborts the first read of `stdout` halfway, like an agent that restarts.
#[derive(Default)]
struct FakeAgent {
    has_aborted_read: AtomicBool,
}

#[tonic::async_trait]
impl agent::operator_server::Operator for FakeAgent {
    type ReadFileStream = Pin<Box<dyn Stream<Item = Result<agent::FileChunk, Status>> + Send>>;

    async fn invoke(&self, _: Request<agent::Call>) -> Result<Response<agent::Response>, Status> {
        Err(Status::unimplemented("only ReadFile here"))
    }

    async fn usage_history(
        &self,
        _: Request<agent::UsageHistoryRequest>,
    ) -> Result<Response<agent::UsageHistoryResponse>, Status> {
        Err(Status::unimplemented("only ReadFile here"))
    }

    async fn statistics(
        &self,
        _: Request<agent::StatisticsRequest>,
    ) -> Result<Response<agent::StatisticsResponse>, Status> {
        Err(Status::unimplemented("only ReadFile here"))
    }

    async fn read_file(
        &self,
        request: Request<agent::ReadFileRequest>,
    ) -> Result<Response<Self::ReadFileStream>, Status> {
        let request = request.into_inner();
        let task = request.task_id.expect("task id").value;
        let content = format!("{} of {task}\n", request.path);
        let offset = usize::try_from(request.offset).expect("offset");

        let mut chunks: Vec<Result<agent::FileChunk, Status>> = content.as_bytes()[offset..]
            .chunks(5)
            .enumerate()
            .map(|(n, data)| {
                Ok(agent::FileChunk {
                    offset: (offset + 5 * n) as u64,
                    data: data.to_vec().into(),
                    dropped_bytes: 0,
                })
            })
            .collect();

        if request.path == "stdout" && !self.has_aborted_read.swap(true, Ordering::Relaxed) {
            chunks.truncate(1);
            chunks.push(Err(Status::unavailable("the agent restarts")));
        }
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }
}
