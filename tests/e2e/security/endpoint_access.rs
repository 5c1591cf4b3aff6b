//! Calls every endpoint, call and service of master and agent three times: unauthenticated, as a
//! principal without permissions, and as a principal with all permissions. The results must match
//! the tables in `endpoint_access.md`.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::process::Child;

use mezzo_authorization::Action;
use mezzo_proto::v1;
use mezzo_proto::v1::master::call::Type;
use mezzo_tests_harness::{Cluster, Masters, Options};
use prost::Message;
use tempfile::TempDir;

use crate::api::http::{HttpResponse, JSON, request_to};

/// Basic authentication (RFC 7617) for `ops:o1` and `guest:g1`.
const OPS: &str = "Basic b3BzOm8x";
const GUEST: &str = "Basic Z3Vlc3Q6ZzE=";
/// A token for the nonexistent executor `e` of framework `f` in container `c`, signed with HS256
/// and the key `secret`.
const EXECUTOR_TOKEN: &str = "Bearer eyJhbGciOiJIUzI1NiJ9.eyJmaWQiOiJmIiwiZWlkIjoiZSIsImNpZCI6ImMifQ.inxFfVFk1XnCI0rG2HF9XUDGjVwp-Yl8MHV3mbj_xzM";
/// A string that the test puts in all data that the unauthorized principal `guest` must not see, to
/// detect leaks.
const MARK: &str = "marker";

/// A master and an agent whose ACLs authorize only the principal `ops`. A task, a weight, a quota
/// and a maintenance schedule contain [`MARK`], so that the test can detect leaks.
struct Fixture {
    masters: Masters,
    cluster: Cluster,
    _files: TempDir,
    /// The flag that authenticates a CLI command as `ops`.
    as_ops: String,
    run_process: Child,
    /// Ids of two frameworks that the test tears down: one through the v1 API, the other through
    /// `/teardown`.
    frameworks: [String; 2],
    /// Id of the framework that runs the task.
    task_framework: String,
    task: String,
    agent: String,
}

impl Fixture {
    fn new() -> Fixture {
        let files = TempDir::new().expect("a temporary directory should be created");
        let write = |name: &str, text: String| {
            let path = files.path().join(name);
            std::fs::write(&path, text).expect("the write should succeed");
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600))
                .expect("chmod should succeed");
            path.display().to_string()
        };

        let credentials = serde_json::json!({ "credentials": [
            { "principal": "ops", "secret": "o1" }, { "principal": "guest", "secret": "g1" },
        ] });
        let credentials = write("known", credentials.to_string());
        let agent_credentials = format!("--http-credentials={credentials}");
        let credentials = format!("--credentials={credentials}");
        let signing_key = format!("--jwt-secret-key={}", write("signs", "secret".to_owned()));
        let acls = format!("--acls={}", write("acls", acls_for_ops().to_string()));
        let ops = serde_json::json!({ "principal": "ops", "secret": "o1" }).to_string();
        let ops = format!("--credential={}", write("ops", ops));

        let mut masters = Masters::prepare(1).expect("the master should be set up");
        masters.set_flags(&[&credentials, &acls, &ops, "--root-submissions"]);
        masters.start(0, &[]).expect("the process should start");

        let resources = format!("cpus:4;mem:1024;cpus({MARK}):1");
        let options = Options {
            resources,
            agent_flags: vec![ops.clone(), agent_credentials, signing_key, acls.clone()],
            ..Options::default()
        };
        let mut cluster = Cluster::prepare(options).expect("the cluster should be set up");
        cluster.set_master(&masters.addresses());
        cluster.start_agent_alone().expect("the agent should start");

        for command in
            [&["weights", "set", "marker=2"][..], &["quota", "set", MARK, "--limit", "cpus:100"]]
        {
            let output =
                masters.mezzo(&[command, &[ops.as_str()]].concat()).expect("mezzo should run");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }

        schedule_maintenance(&masters);
        let frameworks = [disconnected_framework(&masters), disconnected_framework(&masters)];

        let run = ["run", &ops, "--role", MARK, "--name", MARK, "--", "sleep", "1000"];
        let run_process = cluster.mezzo_in_background(&run).expect("mezzo should start");
        let mut fixture = Fixture {
            masters,
            cluster,
            _files: files,
            as_ops: ops,
            run_process,
            frameworks,
            task_framework: String::new(),
            task: String::new(),
            agent: String::new(),
        };

        let address = fixture.masters.address(0).to_owned();
        let running = move |_: &Cluster| {
            let tasks =
                request_to(&address, "GET", "/tasks", &[("Authorization", OPS)], b"").body();
            let tasks: serde_json::Value = serde_json::from_str(&tasks).ok()?;
            let task = tasks["tasks"].get(0).filter(|task| task["state"] == "TASK_RUNNING")?;
            let text = |name: &str| task[name].as_str().unwrap_or_default().to_owned();
            Some((text("framework_id"), text("id"), text("slave_id")))
        };
        let found =
            fixture.cluster.wait("the task to run", running).expect("the wait should succeed");
        (fixture.task_framework, fixture.task, fixture.agent) = found;
        fixture
    }

    /// Sends a request to the master three times: unauthenticated, as `guest` and as an authorized
    /// caller. Returns the outcomes as a row of the access table in
    /// `endpoint_access.md`.
    fn master_row(
        &self,
        label: &str,
        method: &str,
        path: &str,
        kind: ResponseKind,
        body: &[u8],
    ) -> String {
        self.row_at(self.masters.address(0), label, method, path, kind, body)
    }

    fn row_at(
        &self,
        address: &str,
        label: &str,
        method: &str,
        path: &str,
        kind: ResponseKind,
        body: &[u8],
    ) -> String {
        let send = |authorization: Option<&str>| {
            let content_type = match kind {
                ResponseKind::Grpc | ResponseKind::GrpcList | ResponseKind::GrpcStream => {
                    ("Content-Type", "application/grpc")
                }
                ResponseKind::Unary | ResponseKind::Stream => JSON,
            };
            let mut headers = vec![content_type];
            headers.extend(authorization.map(|authorization| ("Authorization", authorization)));
            outcome(request_to(address, method, path, &headers, body), kind)
        };

        // The executor API accepts only executor tokens, so its authorized caller is an executor
        // instead of `ops`.
        let is_executor_api =
            path == "/api/v1/executor" || path.starts_with("/mezzo.v1.executor.Executor/");
        let authorized = if is_executor_api { EXECUTOR_TOKEN } else { OPS };

        // The authorized caller goes last, because its request succeeds and may change the
        // cluster's state.
        let anonymous = send(None);
        let guest = send(Some(GUEST));
        let ops = send(Some(authorized));
        assert!(ops.refusal.is_none(), "{label}: {}", ops.text);

        let cell = |result: &Outcome| match &result.refusal {
            Some(refusal) => refusal.clone(),
            None if ops.text.contains(MARK) && !result.text.contains(MARK) => "nothing".to_owned(),
            None => "yes".to_owned(),
        };
        format!("| `{label}` | {} | {} | {} |", cell(&anonymous), cell(&guest), cell(&ops))
    }
}

/// Returns ACLs that allow `ops` every action, and deny all other principals.
fn acls_for_ops() -> serde_json::Value {
    let mut acls = serde_json::json!({ "permissive": false });
    for action in Action::ALL {
        let objects = action.objects();
        acls[action.name()] = serde_json::json!([
            { "principals": { "values": ["ops"] }, objects: { "type": "ANY" } },
        ]);
    }
    acls
}

fn post_as_ops(masters: &Masters, path: &str, call: &serde_json::Value) -> HttpResponse {
    let headers = [JSON, ("Authorization", OPS)];
    request_to(masters.address(0), "POST", path, &headers, call.to_string().as_bytes())
}

fn schedule_maintenance(masters: &Masters) {
    let schedule = serde_json::json!({ "windows": [{
        "machine_ids": [{ "hostname": MARK }],
        "unavailability": { "start": { "nanoseconds": i64::MAX } },
    }] });
    let update = serde_json::json!({ "type": "UPDATE_MAINTENANCE_SCHEDULE",
        "update_maintenance_schedule": { "schedule": schedule } });
    let response = post_as_ops(masters, "/api/v1", &update);
    assert_eq!((response.code, response.body()), (200, String::new()));
}

/// Creates a framework for a teardown call to remove, and returns its id. The framework disconnects
/// right after subscribing, and its failover timeout keeps it registered.
fn disconnected_framework(masters: &Masters) -> String {
    let info = serde_json::json!({ "user": "root", "name": "away", "failover_timeout": 1000 });
    let subscribe =
        serde_json::json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });

    let subscribed = post_as_ops(masters, "/api/v1/scheduler", &subscribe).record();
    let event: serde_json::Value =
        serde_json::from_slice(&subscribed).expect("the JSON should parse");
    let framework = event["subscribed"]["framework_id"]["value"].as_str();
    framework.expect("the framework should have an id").to_owned()
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // The `mezzo run` process may have exited already, when its framework was removed.
        let _ = self.run_process.kill();
        let _ = self.run_process.wait();
    }
}

#[derive(Clone, Copy)]
enum ResponseKind {
    Unary,
    /// A streaming HTTP response; wait only for its first record.
    Stream,
    Grpc,
    /// A gRPC response with a list; read all of it.
    GrpcList,
    /// A streaming gRPC response; wait only for its first event.
    GrpcStream,
}

struct Outcome {
    refusal: Option<String>,
    text: String,
}

/// Reads a response and detects a refusal: `401`, `403` or the equivalent gRPC status.
fn outcome(mut response: HttpResponse, kind: ResponseKind) -> Outcome {
    let status_refusal = match (response.code, response.header("grpc-status")) {
        (401, _) | (_, Some("16")) => Some("401"),
        (403, _) | (_, Some("7")) => Some("403"),
        _ => None,
    };

    let text = match kind {
        ResponseKind::Stream if response.code == 200 => response.chunk(),
        ResponseKind::GrpcStream if status_refusal.is_none() => {
            // The stream may start with the ten-byte result of the SUBSCRIBE call. Read more than
            // that, so that the first event is included.
            let mut events = Vec::new();
            while events.len() <= 10 {
                events.extend(response.chunk());
            }
            events
        }
        ResponseKind::GrpcList if status_refusal.is_none() => {
            let chunks = std::iter::repeat_with(|| response.chunk());
            chunks.take_while(|chunk| !chunk.is_empty()).flatten().collect()
        }
        ResponseKind::Grpc | ResponseKind::GrpcList | ResponseKind::GrpcStream => Vec::new(),
        ResponseKind::Unary | ResponseKind::Stream => response.body().into_bytes(),
    };
    let text = String::from_utf8_lossy(&text).into_owned();

    // The master refuses a framework with an error message on its stream, not with a status code.
    let message_refusal = text.contains("Not authorized").then_some("403");
    Outcome { refusal: status_refusal.or(message_refusal).map(str::to_owned), text }
}

/// Returns the body of each mutating operator call.
fn mutating_calls(fixture: &Fixture) -> Vec<(Type, serde_json::Value)> {
    let agent = &fixture.agent;
    let framework = &fixture.frameworks[0];
    let agent_id = serde_json::json!({ "value": agent });
    let cpu = |role: Option<&str>| {
        let mut cpu =
            serde_json::json!({ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 } });
        if let Some(role) = role {
            cpu["reservations"] =
                serde_json::json!([{ "type": "DYNAMIC", "role": role, "principal": "ops" }]);
        }
        cpu
    };

    let volume = serde_json::json!({
        "name": "disk", "type": "SCALAR", "scalar": { "value": 1 },
        "reservations": [{ "type": "DYNAMIC", "role": MARK, "principal": "ops" }],
        "disk": { "persistence": { "id": "v", "principal": "ops" },
                  "volume": { "mode": "RW", "container_path": "v" } },
    });
    let machines = serde_json::json!({ "machines": [{ "hostname": "elsewhere" }] });
    let agent_body = serde_json::json!({ "agent_id": agent_id });
    let quota = serde_json::json!({ "role": MARK, "limits": {} });

    #[expect(deprecated, reason = "old clients set quotas so")]
    let mutations = vec![
        (
            Type::SetLoggingLevel,
            serde_json::json!({ "level": 0, "duration": { "nanoseconds": 1 } }),
        ),
        (
            Type::UpdateWeights,
            serde_json::json!({ "weight_infos": [{ "role": MARK, "weight": 3 }] }),
        ),
        (Type::UpdateQuota, serde_json::json!({ "quota_configs": [quota] })),
        (
            Type::SetQuota,
            serde_json::json!({ "quota_request": { "role": MARK, "guarantee": [cpu(None)] } }),
        ),
        (Type::RemoveQuota, serde_json::json!({ "role": MARK })),
        (
            Type::ReserveResources,
            serde_json::json!({ "agent_id": agent_id, "resources": [cpu(Some(MARK))] }),
        ),
        (
            Type::UnreserveResources,
            serde_json::json!({ "agent_id": agent_id, "resources": [cpu(Some(MARK))] }),
        ),
        (Type::CreateVolumes, serde_json::json!({ "agent_id": agent_id, "volumes": [volume] })),
        (
            Type::GrowVolume,
            serde_json::json!({ "agent_id": agent_id, "volume": volume, "addition": {
                "name": "disk", "type": "SCALAR", "scalar": { "value": 1 },
                "reservations": volume["reservations"] } }),
        ),
        (
            Type::ShrinkVolume,
            serde_json::json!({ "agent_id": agent_id, "volume": volume, "subtract": { "value": 0.5 } }),
        ),
        (Type::DestroyVolumes, serde_json::json!({ "agent_id": agent_id, "volumes": [volume] })),
        (Type::UpdateMaintenanceSchedule, serde_json::json!({ "schedule": { "windows": [] } })),
        (Type::StartMaintenance, machines.clone()),
        (Type::StopMaintenance, machines),
        (Type::DeactivateAgent, agent_body.clone()),
        (Type::ReactivateAgent, agent_body.clone()),
        (Type::DrainAgent, agent_body.clone()),
        (Type::Teardown, serde_json::json!({ "framework_id": { "value": framework } })),
        (Type::MarkAgentGone, agent_body),
    ];
    mutations
}

/// Returns the state-changing requests for Mesos' legacy endpoints. Their bodies come from the v1
/// calls in `mutations`, so they change nothing beyond what those calls change later in the test.
#[expect(deprecated, reason = "old endpoints mean what old calls mean")]
fn legacy_requests(
    fixture: &Fixture,
    mutations: &[(Type, serde_json::Value)],
) -> Vec<(&'static str, &'static str, String)> {
    let field_json = |call_type: Type, name: &str| {
        let found = mutations.iter().find(|(kind, _)| *kind == call_type);
        found.expect("the call type should be listed").1[name].to_string()
    };
    // These form-encoded requests name a nonexistent agent, so they change nothing. They still test
    // authorization, which the master checks before it looks up the agent.
    let form = |call_type: Type, name: &str| {
        format!("slaveId=nobody&{name}={}", field_json(call_type, name))
    };

    vec![
        ("PUT", "/weights", field_json(Type::UpdateWeights, "weight_infos")),
        ("POST", "/quota", field_json(Type::SetQuota, "quota_request")),
        ("DELETE", "/quota/ROLE", String::new()),
        ("POST", "/maintenance/schedule", field_json(Type::UpdateMaintenanceSchedule, "schedule")),
        ("POST", "/machine/down", field_json(Type::StartMaintenance, "machines")),
        ("POST", "/machine/up", field_json(Type::StopMaintenance, "machines")),
        ("POST", "/reserve", form(Type::ReserveResources, "resources")),
        ("POST", "/unreserve", form(Type::UnreserveResources, "resources")),
        ("POST", "/create-volumes", form(Type::CreateVolumes, "volumes")),
        ("POST", "/destroy-volumes", form(Type::DestroyVolumes, "volumes")),
        ("POST", "/teardown", format!("frameworkId={}", fixture.frameworks[1])),
    ]
}

/// Encodes a message as a gRPC frame.
fn framed(message: &impl Message) -> Vec<u8> {
    let bytes = message.encode_to_vec();
    let length = u32::try_from(bytes.len()).expect("the length should fit in u32").to_be_bytes();
    [&[0], &length[..], &bytes].concat()
}

/// Calls each master endpoint and returns the rows of the access table in
/// `endpoint_access.md`. Read-only calls run first, because the mutating calls would
/// change their results.
fn master_table(fixture: &Fixture) -> Vec<String> {
    let mutations = mutating_calls(fixture);
    let subscribe = format!(
        r#"{{"type":"SUBSCRIBE","subscribe":{{"framework_info":{{"user":"root","name":"{MARK}"}}}}}}"#
    );

    let mut rows = master_http_rows(fixture, &subscribe);
    rows.extend(master_api_grpc_rows(fixture, &subscribe));
    rows.extend(master_service_rows(fixture));
    rows.extend(read_only_call_rows(fixture, &mutations));

    rows.extend(task_mutation_rows(fixture));
    rows.extend(legacy_requests(fixture, &mutations).iter().map(|(method, path, body)| {
        fixture.master_row(
            &format!("{method} {path}"),
            method,
            path,
            ResponseKind::Unary,
            body.as_bytes(),
        )
    }));
    rows.extend(
        mutations.iter().map(|(kind, content)| operator_call_row(fixture, *kind, Some(content))),
    );
    rows
}

/// Calls the plain HTTP endpoints. `subscribe` is a scheduler's SUBSCRIBE call in JSON.
fn master_http_rows(fixture: &Fixture, subscribe: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for path in [
        "/health",
        "/version",
        "/redirect",
        "/next-leader",
        "/metrics",
        "/metrics/snapshot",
        "/metrics/targets",
        "/state",
        "/state-summary",
        "/slaves",
        "/frameworks",
        "/tasks",
        "/roles",
        "/flags",
        "/weights",
        "/quota",
        "/maintenance/schedule",
        "/maintenance/status",
        "/logging/toggle",
        "/files/debug",
        "/files/browse",
        "/files/read",
        "/files/download",
    ] {
        rows.push(fixture.master_row(
            &format!("GET {path}"),
            "GET",
            path,
            ResponseKind::Unary,
            b"",
        ));
    }

    let scheduler = "/api/v1/scheduler";
    rows.push(fixture.master_row(
        "SUBSCRIBE of schedulers",
        "POST",
        scheduler,
        ResponseKind::Stream,
        subscribe.as_bytes(),
    ));
    rows
}

/// Calls the standard gRPC services, the scheduler API, and the read-only operator methods.
fn master_api_grpc_rows(fixture: &Fixture, subscribe: &str) -> Vec<String> {
    use ResponseKind::{Grpc, GrpcList, GrpcStream};

    let subscribe =
        mezzo_proto::json::from_slice(subscribe.as_bytes()).expect("the call should be valid JSON");
    let connect = v1::scheduler::ConnectRequest { call: Some(subscribe), ..Default::default() };
    let flags =
        v1::master::Call { r#type: Some(Type::GetFlags as i32), ..v1::master::Call::default() };
    let list = v1::master::Call { r#type: Some(Type::GetTasks as i32), ..Default::default() };
    let page = v1::master::ListPageRequest { call: Some(list.clone()), ..Default::default() };
    let agent_id = Some(v1::AgentId { value: fixture.agent.clone() });
    let token = v1::master::IssueAgentTokenRequest { agent_id };

    let row = |method, kind, message: Vec<u8>| master_grpc_row(fixture, method, kind, &message);
    vec![
        row("grpc.health.v1.Health/Check", Grpc, framed(&())),
        row("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Grpc, framed(&())),
        row("mezzo.v1.scheduler.Scheduler/Connect", GrpcStream, framed(&connect)),
        row("mezzo.v1.master.Operator/Subscribe", GrpcStream, framed(&())),
        row("mezzo.v1.master.Operator/Invoke", Grpc, framed(&flags)),
        row("mezzo.v1.master.Operator/List", GrpcList, framed(&list)),
        row("mezzo.v1.master.Operator/ListPage", GrpcList, framed(&page)),
        row("mezzo.v1.master.Operator/IssueAgentToken", Grpc, framed(&token)),
    ]
}

/// Calls the master's remaining services, over gRPC and, where it exists, over HTTP.
fn master_service_rows(fixture: &Fixture) -> Vec<String> {
    let role = v1::master::explain_request::Subject::Role(MARK.to_owned());
    let explain = v1::master::ExplainRequest { subject: Some(role) };
    let remove_master = v1::master::RemoveMasterRequest { node_id: 99 };
    let remove_secret = Some(v1::secrets::call::Call::Remove(v1::secrets::Remove::default()));
    let remove_secret = framed(&v1::secrets::Call { call: remove_secret });
    let empty_message = framed(&());

    let grpc_row =
        |method, message: &[u8]| master_grpc_row(fixture, method, ResponseKind::Grpc, message);
    let post_row = |path: &str, body: &[u8]| {
        fixture.master_row(&format!("POST {path}"), "POST", path, ResponseKind::Unary, body)
    };
    vec![
        grpc_row("mezzo.v1.master.Masters/List", &empty_message),
        grpc_row("mezzo.v1.master.Masters/Add", &empty_message),
        grpc_row("mezzo.v1.master.Masters/Remove", &framed(&remove_master)),
        grpc_row("mezzo.v1.master.Masters/HandOver", &empty_message),
        grpc_row("mezzo.v1.master.Masters/Backup", &empty_message),
        grpc_row("mezzo.v1.master.Allocation/Explain", &framed(&explain)),
        grpc_row("mezzo.v1.Plugins/List", &empty_message),
        grpc_row("mezzo.internal.v1.AgentLink/Connect", &empty_message),
        grpc_row("mezzo.internal.v1.Names/Lookup", &empty_message),
        grpc_row("mezzo.internal.v1.Names/Watch", &empty_message),
        grpc_row("mezzo.v1.master.ClusterNetwork/Get", &empty_message),
        grpc_row("mezzo.v1.master.ClusterNetwork/Update", &empty_message),
        grpc_row("mezzo.v1.master.Images/Prepare", &empty_message),
        grpc_row("mezzo.v1.state.State/Invoke", &empty_message),
        post_row("/api/v1/state", b"{}"),
        grpc_row("mezzo.v1.secrets.Secrets/Invoke", &remove_secret),
        post_row("/api/v1/secrets", br#"{"remove": {}}"#),
        grpc_row("mezzo.replicated_log.v1.ReplicatedLog/Messages", &empty_message),
        grpc_row("mezzo.replicated_log.v1.ReplicatedLog/State", &empty_message),
        grpc_row("mezzo.replicated_log.v1.ReplicatedLog/DiskSpace", &empty_message),
    ]
}

/// Sends each operator call that is not among `mutations`.
fn read_only_call_rows(fixture: &Fixture, mutations: &[(Type, serde_json::Value)]) -> Vec<String> {
    let mut read_only_types: BTreeSet<i32> = (1..=39).collect();
    for (kind, _) in mutations {
        read_only_types.remove(&(*kind as i32));
    }

    let mut rows = Vec::new();
    let path = serde_json::json!({ "path": "/master/log", "offset": 0 });
    for kind in read_only_types.into_iter().filter_map(|number| Type::try_from(number).ok()) {
        let asks_for_file = matches!(kind, Type::ListFiles | Type::ReadFile);
        rows.push(operator_call_row(fixture, kind, asks_for_file.then_some(&path)));
    }
    rows
}

/// Resizes the fixture's task, and then kills it.
fn task_mutation_rows(fixture: &Fixture) -> Vec<String> {
    let task_id = Some(v1::TaskId { value: fixture.task.clone() });
    let framework_id = Some(v1::FrameworkId { value: fixture.task_framework.clone() });
    let size = Some(mezzo_sdk::TaskSize::new().cpus(0.2).into());
    let resize = v1::master::ResizeTaskRequest {
        framework_id: framework_id.clone(),
        task_id: task_id.clone(),
        size,
    };
    let kill = v1::master::KillTaskRequest { framework_id, task_id, kill_policy: None };

    let grpc_row =
        |method, message: &[u8]| master_grpc_row(fixture, method, ResponseKind::Grpc, message);
    vec![
        grpc_row("mezzo.v1.master.Operator/ResizeTask", &framed(&resize)),
        grpc_row("mezzo.v1.master.Operator/KillTask", &framed(&kill)),
    ]
}

fn master_grpc_row(fixture: &Fixture, method: &str, kind: ResponseKind, message: &[u8]) -> String {
    fixture.master_row(method, "POST", &format!("/{method}"), kind, message)
}

fn operator_call_row(fixture: &Fixture, kind: Type, content: Option<&serde_json::Value>) -> String {
    let name = kind.as_str_name();
    let mut call = serde_json::json!({ "type": name });
    if let Some(content) = content {
        call[name.to_lowercase()] = content.clone();
    }

    let response_kind =
        if kind == Type::Subscribe { ResponseKind::Stream } else { ResponseKind::Unary };
    fixture.master_row(name, "POST", "/api/v1", response_kind, call.to_string().as_bytes())
}

/// Calls each agent endpoint and returns the rows of the access table in
/// `endpoint_access.md`.
fn agent_table(fixture: &Fixture) -> Vec<String> {
    let address = fixture.cluster.agent_address();
    let state = request_to(address, "GET", "/state", &[("Authorization", OPS)], b"").json();
    let framework = state["frameworks"][0]["id"].as_str().expect("the id should be a string");
    let container =
        serde_json::json!({ "value": state["frameworks"][0]["executors"][0]["container"] });
    let sandbox = format!("/frameworks/{framework}/executors/{}/runs/latest", fixture.task);

    let mut rows = agent_http_rows(fixture, &sandbox);
    rows.extend(agent_call_rows(fixture, &sandbox, &container));

    let subscribe = r#"{"type":"SUBSCRIBE","framework_id":{"value":"f"},"executor_id":{"value":"e"},"subscribe":{}}"#;
    let subscribe = subscribe.as_bytes();
    rows.push(fixture.row_at(
        address,
        "SUBSCRIBE of executors",
        "POST",
        "/api/v1/executor",
        ResponseKind::Unary,
        subscribe,
    ));
    rows.extend(agent_grpc_rows(fixture, subscribe));
    rows
}

fn agent_http_rows(fixture: &Fixture, sandbox: &str) -> Vec<String> {
    let address = fixture.cluster.agent_address();
    let mut rows = Vec::new();
    for path in [
        "/health",
        "/version",
        "/metrics",
        "/metrics/snapshot",
        "/state",
        "/containers",
        "/monitor/statistics",
        "/flags",
        "/logging/toggle",
        "/files/debug",
    ] {
        rows.push(fixture.row_at(
            address,
            &format!("GET {path}"),
            "GET",
            path,
            ResponseKind::Unary,
            b"",
        ));
    }

    for (name, file) in [("browse", ""), ("read", "/stdout"), ("download", "/stdout")] {
        let path = format!("/files/{name}?path={sandbox}{file}");
        rows.push(fixture.row_at(
            address,
            &format!("GET /files/{name}"),
            "GET",
            &path,
            ResponseKind::Unary,
            b"",
        ));
    }
    rows
}

/// Sends the calls of the agent's operator API.
fn agent_call_rows(fixture: &Fixture, sandbox: &str, container: &serde_json::Value) -> Vec<String> {
    use v1::agent::call::Type;

    let child = |name| {
        serde_json::json!({
            "container_id": { "value": name, "parent": container },
            "command": { "value": "true" },
        })
    };
    let duration = serde_json::json!({ "nanoseconds": 1 });
    let contents = [
        (Type::SetLoggingLevel, serde_json::json!({ "level": 0, "duration": duration })),
        (Type::ListFiles, serde_json::json!({ "path": sandbox })),
        (Type::LaunchNestedContainerSession, child("session")),
        (Type::AttachContainerOutput, serde_json::json!({ "container_id": container })),
        (Type::LaunchContainer, child("child")),
        (Type::WaitContainer, child("child")),
        (Type::KillContainer, child("child")),
        (Type::RemoveContainer, child("child")),
        (Type::ReadFile, serde_json::json!({ "path": format!("{sandbox}/stdout"), "offset": 0 })),
    ];

    let address = fixture.cluster.agent_address();
    let mut rows = Vec::new();
    // The other call types are deprecated, take a stream, or are for features that this agent does
    // not have.
    for kind in (1..=13)
        .chain([17, 19, 20, 22, 23, 24, 25, 26, 31])
        .filter_map(|number| Type::try_from(number).ok())
    {
        let name = kind.as_str_name();
        let mut call = serde_json::json!({ "type": name });
        if let Some((_, content)) = contents.iter().find(|(call_type, _)| *call_type == kind) {
            call[name.to_lowercase()] = content.clone();
        }

        let body = call.to_string();
        rows.push(fixture.row_at(
            address,
            name,
            "POST",
            "/api/v1",
            ResponseKind::Unary,
            body.as_bytes(),
        ));
    }
    rows
}

/// Calls the agent's gRPC methods. `subscribe` is an executor's SUBSCRIBE call in JSON.
fn agent_grpc_rows(fixture: &Fixture, subscribe: &[u8]) -> Vec<String> {
    use v1::agent::call::Type;

    let subscribe =
        mezzo_proto::json::from_slice(subscribe).expect("the call should be valid JSON");
    let connect = v1::executor::ConnectRequest { seq: 0, call: Some(subscribe) };
    let flags =
        v1::agent::Call { r#type: Some(Type::GetFlags as i32), ..v1::agent::Call::default() };
    let task_id = Some(v1::TaskId { value: fixture.task.clone() });
    let read = v1::agent::ReadFileRequest { task_id, path: "stdout".into(), ..Default::default() };
    let log = v1::agent::LogRequest { task_id: read.task_id.clone(), ..Default::default() };
    let kind = Some(v1::agent::start_session::Kind::Attach(Default::default()));
    let start = v1::agent::StartSession { task_id: read.task_id.clone(), kind, framework_id: None };
    let attach = v1::agent::SessionRequest {
        message: Some(v1::agent::session_request::Message::Start(start)),
    };

    let address = fixture.cluster.agent_address();
    let mut rows = Vec::new();
    for (service, message) in [
        ("grpc.health.v1.Health/Check", framed(&())),
        ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", framed(&())),
        ("mezzo.v1.executor.Executor/Connect", framed(&connect)),
        ("mezzo.v1.agent.Operator/Invoke", framed(&flags)),
        ("mezzo.v1.agent.Operator/ReadFile", framed(&read)),
        ("mezzo.v1.agent.Operator/Statistics", framed(&())),
        ("mezzo.v1.agent.Operator/UsageHistory", framed(&())),
        ("mezzo.v1.agent.Logs/Read", framed(&log)),
        ("mezzo.v1.agent.Logs/Follow", framed(&log)),
        ("mezzo.v1.agent.Logs/ListEnded", framed(&())),
        ("mezzo.v1.agent.Sessions/Connect", framed(&attach)),
        ("mezzo.v1.agent.Images/List", framed(&())),
        ("mezzo.v1.agent.Images/Pull", framed(&())),
        ("mezzo.v1.agent.Images/Remove", framed(&())),
        ("mezzo.v1.agent.Images/Prune", framed(&())),
        ("mezzo.v1.agent.BuiltImages/Keep", framed(&())),
        ("mezzo.v1.agent.BuiltImages/Copy", framed(&())),
        ("mezzo.v1.agent.BuiltImages/Remove", framed(&())),
        ("mezzo.v1.agent.BuiltImages/List", framed(&())),
        ("mezzo.v1.Plugins/List", framed(&())),
        ("mezzo.v1.agent.Volumes/List", framed(&())),
        ("mezzo.v1.agent.Volumes/Remove", framed(&())),
        ("mezzo.v1.agent.Volumes/Examine", framed(&())),
    ] {
        rows.push(fixture.row_at(
            address,
            service,
            "POST",
            &format!("/{service}"),
            ResponseKind::Grpc,
            &message,
        ));
    }
    rows
}

/// Compares `table` with the table in this section of `endpoint_access.md`.
fn assert_documented(section: &str, table: &[String]) {
    let page = include_str!("endpoint_access.md");
    let (_, text) =
        page.split_once(&format!("## {section}\n")).expect("the page should have this section");
    let text = text.split("\n## ").next().unwrap_or_default();
    let rows = Vec::from_iter(text.lines().filter(|line| line.starts_with("| `")));
    assert_eq!(
        rows,
        table,
        "the table in the section '{section}' of endpoint_access.md is outdated; it should be:\n{}",
        table.join("\n")
    );
}

#[test]
fn endpoint_access_matches_documented_tables() {
    let fixture = Fixture::new();
    // Test the agent's endpoints first, because some of the calls to the master shut the agent
    // down.
    let agent_rows = agent_table(&fixture);
    let master_rows = master_table(&fixture);
    assert_documented("Master", &master_rows);
    assert_documented("Agent", &agent_rows);

    let state = |authorization| {
        request_to(
            fixture.masters.address(0),
            "GET",
            "/state",
            &[("Authorization", authorization)],
            b"",
        )
        .body()
    };
    assert!(state(OPS).contains("permissive") && !state(GUEST).contains("permissive"));

    // An operator can find out why a call was denied, and who made it.
    let output = fixture.masters.mezzo(&["can-i", &fixture.as_ops, "guest", "run_tasks", "root"]);
    let output = output.expect("the command should run");
    let expected = "no: no rule of run_tasks matches, and permissive is false\n";
    assert_eq!((output.status.code(), &*output.stdout), (Some(1), expected.as_bytes()));

    let log = fixture.masters.logs();
    let is_audit_line = |line: &&str| {
        ["request{id=", "mezzo::audit", "guest", "MARK_AGENT_GONE"]
            .iter()
            .all(|part| line.contains(part))
    };
    assert!(log.lines().any(|line| is_audit_line(&line)), "{log}");
}
