//! Tests that an oversized field cannot break the leader. Each framework, operator and agent call
//! is sent once per field, with that field made larger than a command in the log. The module
//! `largest` enlarges all fields together, and searches for the largest sizes and the longest lists
//! that the leader accepts.
//!
//! The default tests enlarge a sample of the fields, and the suite `stress` enlarges all fields.
//!
//! The lists of calls and fields come from the protobuf descriptors. When you add a call to the
//! API, add a valid example of it (a template) to this file.

mod largest;
mod shape;

use std::cell::Cell;
use std::collections::BTreeMap;

use futures::FutureExt;
use mezzo_proto::internal::v1::{
    AgentExecutor, AgentTask, AgentToMaster, Register, agent_to_master,
};
use mezzo_proto::storage::v1::Counters;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::{self, master, scheduler};
use mezzo_proto::{json, raw};
use mezzo_replicated_log::MAX_PAYLOAD_BYTES;
use mezzo_types::AgentId;
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tokio::sync::oneshot;

use super::*;
use crate::api;

/// A size in bytes that exceeds the largest command that the leader proposes to the log.
const HUGE: usize = mezzo_master_core::COMMAND_BYTES_MAX + 1000;

/// The default tests try one in this many fields or calls, because each attempt copies megabytes.
const SAMPLE_STRIDE: usize = 5;

/// Bodies of valid calls; names in capitals are replaced by ids of the test's cluster.
const SCHEDULER_CALLS: &[(scheduler::call::Type, &str)] = {
    use scheduler::call::Type as Call;
    &[
        (
            Call::Subscribe,
            r#""subscribe":{"framework_info":{"user":"nobody","name":"n","roles":["r"],
                "capabilities":[{"type":"MULTI_ROLE"}],"labels":{"labels":[{"key":"k"}]}}}"#,
        ),
        (Call::Teardown, r#""framework_id":{"value":"FRAMEWORK"}"#),
        (
            Call::Accept,
            r#""accept":{"offer_ids":[{"value":"OFFER"}],"operations":[{"type":"LAUNCH","launch":{"task_infos":[{
                "name":"t","task_id":{"value":"t"},"agent_id":{"value":"AGENT"},"command":{"value":"true"},
                "resources":[{"name":"cpus","type":"SCALAR","scalar":{"value":0.01}}],
                "labels":{"labels":[{"key":"k"}]}}]}}]}"#,
        ),
        (
            Call::Accept,
            r#""accept":{"offer_ids":[{"value":"OFFER"}],"operations":[{"type":"LAUNCH_GROUP","launch_group":{
                "executor":{"type":"CUSTOM","executor_id":{"value":"e"},"command":{"value":"true"},"resources":[
                    {"name":"cpus","type":"SCALAR","scalar":{"value":1}},
                    {"name":"disk","type":"SCALAR","scalar":{"value":32}},
                    {"name":"mem","type":"SCALAR","scalar":{"value":32}}]},
                "task_group":{"tasks":[{"name":"t","task_id":{"value":"t"},"agent_id":{"value":"AGENT"},
                    "resources":[{"name":"cpus","type":"SCALAR","scalar":{"value":0.01}}]}]}}}]}"#,
        ),
        (
            Call::Accept,
            r#""accept":{"offer_ids":[{"value":"OFFER"}],"operations":[{"type":"RESERVE","id":{"value":"o"},
                "reserve":{"resources":[{"name":"cpus","type":"SCALAR","scalar":{"value":0.01},
                    "allocation_info":{"role":"r"},
                    "reservations":[{"type":"DYNAMIC","role":"r","labels":{"labels":[{"key":"k"}]}}]}]}}]}"#,
        ),
        (Call::Decline, r#""decline":{"offer_ids":[{"value":"OFFER"}]}"#),
        (
            Call::AcceptInverseOffers,
            r#""accept_inverse_offers":{"inverse_offer_ids":[{"value":"i"}]}"#,
        ),
        (
            Call::DeclineInverseOffers,
            r#""decline_inverse_offers":{"inverse_offer_ids":[{"value":"i"}]}"#,
        ),
        (Call::Revive, r#""revive":{"roles":["r"]}"#),
        (Call::Suppress, r#""suppress":{"roles":["r"]}"#),
        (Call::Kill, r#""kill":{"task_id":{"value":"t"},"agent_id":{"value":"AGENT"}}"#),
        (
            Call::Shutdown,
            r#""shutdown":{"executor_id":{"value":"e"},"agent_id":{"value":"AGENT"}}"#,
        ),
        (
            Call::Acknowledge,
            r#""acknowledge":{"agent_id":{"value":"AGENT"},"task_id":{"value":"t"},
                "uuid":"AAAAAAAAAAAAAAAAAAAAAA=="}"#,
        ),
        (
            Call::AcknowledgeOperationStatus,
            r#""acknowledge_operation_status":{"agent_id":{"value":"AGENT"},"operation_id":{"value":"o"},
                "uuid":"AAAAAAAAAAAAAAAAAAAAAA=="}"#,
        ),
        (Call::Reconcile, r#""reconcile":{"tasks":[{"task_id":{"value":"t"}}]}"#),
        (
            Call::ReconcileOperations,
            r#""reconcile_operations":{"operations":[{"operation_id":{"value":"o"}}]}"#,
        ),
        (
            Call::Message,
            r#""message":{"agent_id":{"value":"AGENT"},"executor_id":{"value":"e"},"data":"AAAA"}"#,
        ),
        (Call::Request, r#""request":{"requests":[{}]}"#),
        (
            Call::UpdateFramework,
            r#""update_framework":{"framework_info":{"user":"nobody","name":"n","id":{"value":"FRAMEWORK"},
                "roles":["r"],"capabilities":[{"type":"MULTI_ROLE"}],"labels":{"labels":[{"key":"k"}]}}}"#,
        ),
    ]
};

#[expect(deprecated, reason = "old clients use the deprecated quota calls")]
const OPERATOR_CALLS: &[(master::call::Type, &str)] = {
    use master::call::Type as Call;
    &[
        (Call::UpdateWeights, r#"{"weight_infos":[{"role":"r","weight":2}]}"#),
        (
            Call::UpdateQuota,
            r#"{"force":true,"quota_configs":[{"role":"r","limits":{"cpus":{"value":1}}}]}"#,
        ),
        (
            Call::SetQuota,
            r#"{"quota_request":{"force":true,"role":"r","guarantee":[
                {"name":"cpus","type":"SCALAR","scalar":{"value":1}}]}}"#,
        ),
        (Call::RemoveQuota, r#"{"role":"r"}"#),
        (
            Call::UpdateMaintenanceSchedule,
            r#"{"schedule":{"windows":[{"machine_ids":[{"hostname":"h"}],
                "unavailability":{"start":{"nanoseconds":1}}}]}}"#,
        ),
        (Call::StartMaintenance, r#"{"machines":[{"hostname":"h"}]}"#),
        (Call::StopMaintenance, r#"{"machines":[{"hostname":"h"}]}"#),
        (Call::DrainAgent, r#"{"agent_id":{"value":"AGENT"}}"#),
        (Call::DeactivateAgent, r#"{"agent_id":{"value":"AGENT"}}"#),
        (Call::ReactivateAgent, r#"{"agent_id":{"value":"AGENT"}}"#),
        (Call::Teardown, r#"{"framework_id":{"value":"FRAMEWORK"}}"#),
        (Call::MarkAgentGone, r#"{"agent_id":{"value":"AGENT"}}"#),
        (Call::ReserveResources, r#"{"agent_id":{"value":"AGENT"},"resources":[RESERVED]}"#),
        (Call::UnreserveResources, r#"{"agent_id":{"value":"AGENT"},"resources":[RESERVED]}"#),
        (Call::CreateVolumes, r#"{"agent_id":{"value":"AGENT"},"volumes":[VOLUME]}"#),
        (Call::DestroyVolumes, r#"{"agent_id":{"value":"AGENT"},"volumes":[VOLUME]}"#),
        (Call::GrowVolume, r#"{"agent_id":{"value":"AGENT"},"volume":VOLUME,"addition":RESERVED}"#),
        (
            Call::ShrinkVolume,
            r#"{"agent_id":{"value":"AGENT"},"volume":VOLUME,"subtract":{"value":0.5}}"#,
        ),
    ]
};

const RESERVED: &str = r#"{"name":"disk","type":"SCALAR","scalar":{"value":1},
    "reservations":[{"type":"DYNAMIC","role":"r","labels":{"labels":[{"key":"k"}]}}]}"#;
const VOLUME: &str = r#"{"name":"disk","type":"SCALAR","scalar":{"value":1},
    "reservations":[{"type":"DYNAMIC","role":"r","labels":{"labels":[{"key":"k"}]}}],
    "disk":{"persistence":{"id":"v"},"volume":{"mode":"RW","container_path":"v"}}}"#;

/// A fake log with the size limits of the real log.
#[derive(Default)]
struct SizeLimitedLog {
    /// Total size of the appended entries.
    appended_bytes: Cell<usize>,
}

impl Log for SizeLimitedLog {
    fn append(&self, payload: Vec<u8>) -> anyhow::Result<()> {
        let bytes = payload.len();
        anyhow::ensure!((1..=MAX_PAYLOAD_BYTES).contains(&bytes), "an entry has {bytes} bytes");
        self.appended_bytes.update(|total| total + bytes);
        Ok(())
    }

    fn confirm(&self, _: u64) -> anyhow::Result<bool> {
        Ok(false)
    }

    fn shortage(&self) -> Option<Refusal> {
        None
    }
}

/// A leader with an agent, and a framework that has an offer.
struct World {
    leader: Leader<SizeLimitedLog>,
    stream: StreamId,
    /// The receiving ends of the framework's and the agent's connections, kept so that both stay
    /// open.
    events: queue::Receiver<Event>,
    _messages: queue::Receiver<MasterToAgent>,
    ids: [(&'static str, String); 3],
}

impl World {
    fn new() -> World {
        World::recover(Registry::default())
    }

    fn recover(registry: Registry) -> World {
        let counters = Counters { cluster_id: "c".to_owned(), ..Counters::default() };
        let registry = Registry { counters, ..registry };
        let clock = Clock::start();
        let standby = Standby::new(&Flags::from_args(&[]), clock, &registry);
        let (takeover, view, metrics) = standby.lead(1, MasterInfo::default());

        let (statistics, _) = watch::channel(takeover.core.statistics());
        let (_handle, inbox) = Handle::new();
        let meters = Meters::new(&metrics);
        let leader = Leader::begin(
            takeover,
            clock,
            SizeLimitedLog::default(),
            view,
            statistics,
            inbox,
            meters,
        );

        let (events, received) = queue::queue(queue::QueueLimits::messages(100));
        let (messages, to_agent) = queue::queue(queue::QueueLimits::messages(100));
        let mut world = World {
            leader: leader.expect("begins"),
            stream: StreamId(2),
            events: received,
            _messages: to_agent,
            ids: ["FRAMEWORK", "AGENT", "OFFER"].map(|name| (name, String::new())),
        };

        world.subscribe(world.stream, events);
        let link = LinkId(1);
        world.handle_message(Message::Link { link, messages, span: tracing::Span::none() });
        let message = Box::new(register(None, Vec::new(), Vec::new()));
        world.handle_message(Message::Input(Input::AgentMessage {
            link,
            peer: None,
            principal: None,
            message,
        }));

        let mut next = || world.events.recv().now_or_never().flatten().expect("an event");
        let framework = next().subscribed.expect("SUBSCRIBED").framework_id.value;
        let offer = next().offers.expect("OFFERS").offers.remove(0);
        world.ids =
            [("FRAMEWORK", framework), ("AGENT", offer.agent_id.value), ("OFFER", offer.id.value)];
        world
    }

    fn subscribe(&mut self, stream: StreamId, events: queue::Sender<Event>) {
        let (kind, body) = SCHEDULER_CALLS[0];
        let call = Box::new(self.scheduler_call(kind, body));
        let first = Input::Subscribe { stream, call, principal: None };
        self.handle_message(Message::Stream { stream, events, first, charge: None });
    }

    /// Passes a message to the loop and commits the resulting entries immediately.
    fn handle_message(&mut self, message: Message) {
        self.leader.handle_message(message);
        self.leader.apply_effects().expect("the master should keep leading");
        while !self.leader.in_flight.is_empty() {
            self.leader.handle_notification(LogNotification::Committed);
            self.leader.apply_effects().expect("the master should keep leading");
        }
    }

    fn expand_template(&self, template: &str) -> String {
        let mut text = template.replace("RESERVED", RESERVED).replace("VOLUME", VOLUME);
        for (name, id) in &self.ids {
            text = text.replace(name, id);
        }
        text
    }

    fn scheduler_call(&self, kind: scheduler::call::Type, body: &str) -> Call {
        let text = format!(r#"{{"type":"{}",{}}}"#, kind.as_str_name(), self.expand_template(body));
        let call = json::from_slice::<Call>(text.as_bytes());
        let mut call = call.unwrap_or_else(|error| panic!("{text}: {error}"));
        if kind != scheduler::call::Type::Subscribe {
            call.framework_id = Some(v1::FrameworkId { value: self.ids[0].1.clone() });
        }
        call
    }

    fn operator_call(&self, kind: master::call::Type, body: &str) -> master::Call {
        let name = kind.as_str_name();
        let text = format!(
            r#"{{"type":"{name}","{}":{}}}"#,
            name.to_lowercase(),
            self.expand_template(body)
        );
        json::from_slice(text.as_bytes()).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn send_scheduler_call(&mut self, bytes: Vec<u8>) {
        let bytes = bytes::Bytes::from(bytes);
        let call = Box::new(Call::decode(bytes.clone()).expect("valid"));
        if call.r#type() == scheduler::call::Type::Subscribe {
            let (events, _received) = queue::queue(queue::QueueLimits::messages(100));
            let stream = StreamId(3);
            let first = Input::Subscribe { stream, call, principal: None };
            self.handle_message(Message::Stream { stream, events, first, charge: None });
        } else {
            let stream = Some(self.stream);
            let task_infos = raw::task_infos(&bytes).expect("valid");
            self.request(|request| Input::Call { request, stream, call, task_infos });
        }
    }

    fn send_operator_call(&mut self, bytes: Vec<u8>) {
        let call = master::Call::decode(bytes::Bytes::from(bytes)).expect("valid");
        self.request(|request| input_of(call.r#type(), call, request));
    }

    /// Sends an agent's message over a new connection. Returns whether the connection is still
    /// open.
    fn send_agent_message(&mut self, message: AgentToMaster) -> bool {
        let link = LinkId(5);
        let (messages, _received) = queue::queue(queue::QueueLimits::messages(100));
        self.handle_message(Message::Link { link, messages, span: tracing::Span::none() });
        let message = Box::new(message);
        self.handle_message(Message::Input(Input::AgentMessage {
            link,
            peer: None,
            principal: None,
            message,
        }));
        self.leader.links.contains_key(&link)
    }

    /// Makes a request, which must be answered. Returns the error, if the request was rejected.
    fn request(&mut self, input: impl FnOnce(RequestId) -> Input) -> Option<Refusal> {
        let request = RequestId(77);
        let (answer, answered) = oneshot::channel::<Result<Answer, Refusal>>();
        self.handle_message(Message::Request {
            request,
            answer: Box::new(answer),
            input: input(request),
            charge: None,
        });
        answered.now_or_never().expect("is answered").expect("is answered").err()
    }

    /// Checks that every command fitted into the log and that a new framework can still subscribe.
    fn check(&mut self, description: &str) {
        assert!(
            self.leader.unlogged.is_empty(),
            "{description} leads to a command that is too large"
        );
        let (events, mut received) = queue::queue(queue::QueueLimits::messages(100));
        self.subscribe(StreamId(99), events);
        let first = received.recv().now_or_never().flatten().expect("an event");
        assert!(first.subscribed.is_some(), "after {description}: {first:?}");
    }
}

/// Builds an agent's `Register` message. Only an agent that reregisters has an `id` and may have
/// `tasks`.
fn register(
    id: Option<&str>,
    frameworks: Vec<v1::FrameworkInfo>,
    tasks: Vec<AgentTask>,
) -> AgentToMaster {
    let resources = mezzo_types::Resources::parse("cpus:4;mem:1024;disk:1024", "*");
    let executors = frameworks.iter().map(|_| AgentExecutor::default()).collect();
    let register = Register {
        agent_info: Some(v1::AgentInfo {
            hostname: "host".to_owned(),
            id: id.map(|id| v1::AgentId { value: id.to_owned() }),
            resources: resources.expect("valid").to_proto(),
            ..v1::AgentInfo::default()
        }),
        frameworks,
        tasks,
        executors,
        ..Register::default()
    };
    AgentToMaster { message: Some(agent_to_master::Message::Register(Box::new(register))) }
}

/// The protobuf fields that were already tested, as message name and field number.
type TestedFields = BTreeSet<(String, i32)>;

/// The messages of the API, by name.
struct Schema(BTreeMap<String, DescriptorProto>);

impl Schema {
    fn new() -> Schema {
        let set = FileDescriptorSet::decode(mezzo_proto::FILE_DESCRIPTOR_SET).expect("descriptors");
        let mut messages = BTreeMap::new();
        let mut waiting = Vec::new();
        for file in set.file {
            let scope = format!(".{}", file.package());
            waiting.extend(file.message_type.into_iter().map(|message| (scope.clone(), message)));
        }

        while let Some((scope, message)) = waiting.pop() {
            let name = format!("{scope}.{}", message.name());
            let nested = message.nested_type.iter().cloned();
            waiting.extend(nested.map(|nested| (name.clone(), nested)));
            messages.insert(name, message);
        }
        Schema(messages)
    }

    /// Calls `visit` once for each string or bytes field that the messages in `templates` can
    /// contain. `visit` gets the field's name and a copy of a template in which that field is
    /// oversized. For a field in a submessage, prefers a template that already has the submessage,
    /// and otherwise adds the submessage. Returns the number of fields visited. A `stride` above 1
    /// visits only about one in `stride` fields.
    fn enlarge(
        &self,
        name: &str,
        templates: &[Vec<u8>],
        stride: usize,
        visit: &mut dyn FnMut(&str, Vec<u8>),
    ) -> usize {
        let mut seen = TestedFields::new();
        let mut count = 0;
        let mut count_and_visit = |path: &str, message: Vec<u8>| {
            count += 1;
            visit(path, message);
        };

        for add_submessages in [false, true] {
            for template in templates {
                // A call has one submessage field for each call type. Enlarge only the submessages
                // that this template sets, because the other submessages belong to other call
                // types.
                for field in &self.0[name].field {
                    if let Some(span) = find_field(template, field)
                        && field.r#type() == Type::Message
                    {
                        let content = &template[span.content.clone()];
                        let mut outer = |path: &str, inner: Vec<u8>| {
                            count_and_visit(path, with_field(template, field, Some(&span), &inner));
                        };
                        self.descend(
                            field.type_name(),
                            content,
                            add_submessages,
                            stride,
                            &mut seen,
                            &mut outer,
                        );
                    }
                }
            }
        }
        count
    }

    fn descend(
        &self,
        name: &str,
        message: &[u8],
        add_submessages: bool,
        stride: usize,
        seen: &mut TestedFields,
        visit: &mut dyn FnMut(&str, Vec<u8>),
    ) {
        for field in &self.0[name].field {
            let key = (name.to_owned(), field.number());
            match field.r#type() {
                Type::String | Type::Bytes => {
                    let is_sampled = seen.len().is_multiple_of(stride);
                    if !seen.insert(key) || !is_sampled {
                        continue;
                    }
                    let huge = vec![b'x'; HUGE];
                    let path = format!("{name}.{}", field.name());
                    visit(&path, with_field(message, field, None, &huge));
                }
                Type::Message => {
                    let span = find_field(message, field);
                    if span.is_none() && !(add_submessages && seen.insert(key)) {
                        continue;
                    }
                    let content =
                        span.as_ref().map_or(&[][..], |span| &message[span.content.clone()]);
                    let mut outer = |path: &str, inner: Vec<u8>| {
                        visit(path, with_field(message, field, span.as_ref(), &inner));
                    };
                    self.descend(
                        field.type_name(),
                        content,
                        add_submessages,
                        stride,
                        seen,
                        &mut outer,
                    );
                }
                _ => {}
            }
        }
    }
}

/// Location of a field in an encoded message.
struct FieldSpan {
    whole: std::ops::Range<usize>,
    content: std::ops::Range<usize>,
}

/// Finds the first occurrence of a length-delimited field.
fn find_field(message: &[u8], field: &FieldDescriptorProto) -> Option<FieldSpan> {
    let mut rest = message;
    while !rest.is_empty() {
        let begin = message.len() - rest.len();
        let key = decode_varint(&mut rest).expect("a key");
        let length = match key & 7 {
            0 => decode_varint(&mut rest).map(|_| 0).expect("a number"),
            1 => 8,
            2 => decode_varint(&mut rest).expect("a length"),
            _ => 4,
        };

        let content_start = message.len() - rest.len();
        let end = content_start + usize::try_from(length).expect("short");
        if i32::try_from(key >> 3) == Ok(field.number()) && key & 7 == 2 {
            return Some(FieldSpan { whole: begin..end, content: content_start..end });
        }
        rest = &message[end..];
    }
    None
}

/// Returns a copy of the encoded `message` in which `field` has the value `content`. The field
/// replaces the bytes at `replaced`, or is appended if `replaced` is `None`.
fn with_field(
    message: &[u8],
    field: &FieldDescriptorProto,
    replaced: Option<&FieldSpan>,
    content: &[u8],
) -> Vec<u8> {
    let (before, after) = match replaced {
        Some(span) => (&message[..span.whole.start], &message[span.whole.end..]),
        None => (message, &[][..]),
    };

    let mut encoded = Vec::with_capacity(message.len() + content.len() + 16);
    encoded.extend_from_slice(before);
    let number = u32::try_from(field.number()).expect("positive");
    encode_key(number, WireType::LengthDelimited, &mut encoded);
    encode_varint(content.len() as u64, &mut encoded);
    encoded.extend_from_slice(content);
    encoded.extend_from_slice(after);
    encoded
}

fn check_oversized_scheduler_calls(stride: usize) {
    let schema = Schema::new();
    for kind in (1..100).filter_map(|number| scheduler::call::Type::try_from(number).ok()) {
        let name = kind.as_str_name();
        let bodies = SCHEDULER_CALLS.iter().filter(|(call_type, _)| *call_type == kind);
        let template = |(kind, body): &(_, &str)| World::new().scheduler_call(*kind, body);
        let templates: Vec<_> = bodies.map(|call| template(call).encode_to_vec()).collect();
        assert!(!templates.is_empty(), "{name} has no template: add one");

        let count =
            schema.enlarge(".mezzo.v1.scheduler.Call", &templates, stride, &mut |path, bytes| {
                let mut world = World::new();
                world.send_scheduler_call(bytes);
                world.check(&format!("{name} with a huge {path}"));
            });
        println!("{name}: {count} fields");
    }
}

fn check_oversized_commits(stride: usize) {
    use scheduler::call::Type::{Commit, UpdateFramework};
    let update = r#""update_framework":{"framework_info":{"id":{"value":"FRAMEWORK"},"user":"nobody","name":"n",
        "roles":["r"],"capabilities":[{"type":"MULTI_ROLE"},{"type":"OPTIMISTIC_OFFERS"}]}}"#;
    let commit = r#""commit":{"id":"c","agents":[{"agent_id":{"value":"AGENT"},"operations":[{"type":"LAUNCH",
        "launch":{"task_infos":[{"name":"t","task_id":{"value":"t"},"agent_id":{"value":"AGENT"},
            "command":{"value":"true"},"resources":[{"name":"cpus","type":"SCALAR","scalar":{"value":0.01}}]}]}}]}]}"#;

    let template = World::new().scheduler_call(Commit, commit).encode_to_vec();
    Schema::new().enlarge(".mezzo.v1.scheduler.Call", &[template], stride, &mut |path, bytes| {
        let mut world = World::new();
        world.send_scheduler_call(world.scheduler_call(UpdateFramework, update).encode_to_vec());
        world.send_scheduler_call(bytes);
        world.check(&format!("COMMIT with a huge {path}"));
    });
}

fn check_oversized_operator_calls(stride: usize) {
    let schema = Schema::new();
    for kind in (1..200).filter_map(|number| master::call::Type::try_from(number).ok()) {
        let name = kind.as_str_name();
        let bodies = OPERATOR_CALLS.iter().filter(|(call_type, _)| *call_type == kind);
        let template = |(kind, body): &(_, &str)| World::new().operator_call(*kind, body);
        let templates: Vec<_> = bodies.map(|call| template(call).encode_to_vec()).collect();
        if templates.is_empty() {
            let empty = master::Call { r#type: Some(kind as i32), ..master::Call::default() };
            let refused = api::parse_command(kind, empty).expect_err("it has no body");
            assert_eq!(refused.http_code(), 501, "{name} has no template: add one");
        }

        schema.enlarge(".mezzo.v1.master.Call", &templates, stride, &mut |path, bytes| {
            let mut world = World::new();
            world.send_operator_call(bytes);
            world.check(&format!("{name} with a huge {path}"));
        });
    }
}

fn input_of(kind: master::call::Type, call: master::Call, request: RequestId) -> Input {
    use master::call::Type as Kind;
    match kind {
        Kind::Teardown => {
            let framework = (&call.teardown.expect("its body").framework_id).into();
            Input::Teardown { request, principal: None, framework }
        }
        Kind::MarkAgentGone => {
            let agent = (&call.mark_agent_gone.expect("its body").agent_id).into();
            Input::MarkAgentGone { request, agent }
        }
        _ => match api::operation_of(call.clone()) {
            Ok((agent, operation)) => {
                let agent = AgentId::from(&agent);
                let operation = Box::new(operation);
                Input::Operate { request, agent, operation, principal: None }
            }
            Err(_) => Input::Command {
                request,
                command: Box::new(api::parse_command(kind, call).expect("an order")),
            },
        },
    }
}

/// An agent may report records that predate the size limits. If such a record does not fit the log,
/// only that agent loses its connection.
fn check_oversized_agent_registrations(stride: usize) {
    let framework = v1::FrameworkInfo {
        user: "nobody".to_owned(),
        id: Some(v1::FrameworkId { value: "lost".to_owned() }),
        ..v1::FrameworkInfo::default()
    };
    let task =
        v1::TaskInfo { task_id: v1::TaskId { value: "t".to_owned() }, ..v1::TaskInfo::default() };
    let agent_task = |task: &v1::TaskInfo| AgentTask {
        framework_id: "lost".to_owned(),
        task_info: task.encode_to_vec().into(),
        ..AgentTask::default()
    };

    // Sends an agent's message over a new agent connection. Returns whether the message caused a
    // command that was too large for the log, and whether the connection is still open.
    let send = |message: AgentToMaster, path: &str| {
        let mut world = World::new();
        let is_open = world.send_agent_message(message);
        let is_too_large = !std::mem::take(&mut world.leader.unlogged).is_empty();
        world.check(path);
        (is_too_large, is_open)
    };

    let template =
        register(Some("c-S7"), vec![framework.clone()], vec![agent_task(&task)]).encode_to_vec();
    let name = ".mezzo.internal.v1.AgentToMaster";
    Schema::new().enlarge(name, &[template], stride, &mut |path, bytes| {
        let message = AgentToMaster::decode(bytes.as_slice()).expect("valid");
        let (is_too_large, is_open) = send(message, path);
        assert!(!is_too_large || !is_open, "{path}: the link stays open");
    });

    let resources = vec![v1::Resource {
        name: "x".repeat(HUGE),
        scalar: Some(v1::value::Scalar { value: 1.0 }),
        ..v1::Resource::default()
    }];
    let message = register(
        Some("c-S7"),
        vec![framework],
        vec![agent_task(&v1::TaskInfo { resources, ..task })],
    );
    // The master drops a task's resource if the agent has no resource of that kind. The huge
    // resource therefore never reaches the log, and the connection stays open.
    assert_eq!(send(message, "a task with huge resources"), (false, true));
}

#[test]
fn leader_survives_oversized_scheduler_calls() {
    check_oversized_scheduler_calls(SAMPLE_STRIDE);
}

#[test]
fn leader_survives_oversized_commits() {
    check_oversized_commits(SAMPLE_STRIDE);
}

#[test]
fn leader_survives_oversized_operator_calls() {
    check_oversized_operator_calls(SAMPLE_STRIDE);
}

#[test]
fn leader_survives_oversized_agent_registrations() {
    check_oversized_agent_registrations(SAMPLE_STRIDE);
}

mod stress {
    #[test]
    fn leader_survives_oversized_scheduler_calls() {
        super::check_oversized_scheduler_calls(1);
    }

    #[test]
    fn leader_survives_oversized_commits() {
        super::check_oversized_commits(1);
    }

    #[test]
    fn leader_survives_oversized_operator_calls() {
        super::check_oversized_operator_calls(1);
    }

    #[test]
    fn leader_survives_oversized_agent_registrations() {
        super::check_oversized_agent_registrations(1);
    }
}
