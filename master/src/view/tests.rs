//! Tests of the view: against a simple model, under load, and against handwritten JSON.

mod events;
mod history;
mod json;
mod load;
mod model;
mod orphans;
mod pagination;
mod sizes;
mod visibility;
mod web;

use std::sync::Arc;

use mezzo_master_core::{AgentState, FrameworkOwner, NewOffer, ViewChange};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::master::Response;
use mezzo_types::Resources;
use prost::Message;

use super::{Read, View};
use crate::api::Encoding;

const SECOND: i64 = 1_000_000_000;

fn framework(id: &str) -> ViewChange {
    let info = v1::FrameworkInfo {
        id: Some(v1::FrameworkId { value: id.to_owned() }),
        name: format!("name of {id}"),
        user: "root".to_owned(),
        roles: vec![format!("role-{id}")],
        capabilities: vec![v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
        }],
        ..v1::FrameworkInfo::default()
    };
    ViewChange::Framework {
        info,
        owner: FrameworkOwner::Unauthenticated(None),
        offer_constraints: Arc::default(),
        connected: true,
        active: true,
        recovered: false,
        registered_unix_ns: SECOND,
        reregistered_unix_ns: None,
    }
}

fn agent(id: &str, state: AgentState) -> ViewChange {
    ViewChange::Agent {
        info: v1::AgentInfo {
            id: Some(v1::AgentId { value: id.to_owned() }),
            hostname: format!("host-{id}"),
            port: Some(5051),
            ..v1::AgentInfo::default()
        },
        version: "1.11.0".to_owned(),
        release: "0.2.0".to_owned(),
        state,
        since_unix_ns: 2 * SECOND,
        registered_unix_ns: 2 * SECOND,
        total: resources("cpus:8;mem:1024;ports:[31000-32000]", None),
        deactivated: false,
        drain: None,
        condition: None,
        port_blocked: false,
        volume_drivers: Vec::new(),
    }
}

fn resources(text: &str, role: Option<&str>) -> Vec<v1::Resource> {
    let resources = Resources::parse(text, "*").expect("resources");
    match role {
        Some(role) => resources.allocate(role).to_proto(),
        None => resources.to_proto(),
    }
}

fn task(framework: &str, id: &str, agent: &str, state: TaskState) -> v1::Task {
    v1::Task {
        name: format!("name of {id}"),
        task_id: v1::TaskId { value: id.to_owned() },
        framework_id: v1::FrameworkId { value: framework.to_owned() },
        agent_id: v1::AgentId { value: agent.to_owned() },
        state: state as i32,
        resources: resources("cpus:0.5;mem:32", Some(&format!("role-{framework}"))),
        statuses: vec![v1::TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: state as i32,
            timestamp: Some(f64::from(state as i32)),
            ..v1::TaskStatus::default()
        }],
        ..v1::Task::default()
    }
}

fn offer(id: &str, framework: &str, agent: &str) -> v1::Offer {
    v1::Offer {
        id: v1::OfferId { value: id.to_owned() },
        framework_id: v1::FrameworkId { value: framework.to_owned() },
        agent_id: v1::AgentId { value: agent.to_owned() },
        hostname: format!("host-{agent}"),
        resources: resources("cpus:1;ports:[31000-31001]", Some(&format!("role-{framework}"))),
        ..v1::Offer::default()
    }
}

/// Converts an offer to the form that the core emits.
fn new_offer(offer: v1::Offer) -> NewOffer {
    NewOffer {
        id: (&offer.id).into(),
        framework: (&offer.framework_id).into(),
        agent: (&offer.agent_id).into(),
        resources: Resources::from_proto(&offer.resources).expect("resources"),
        encoded: offer.encode_to_vec().into(),
    }
}

fn read(view: &View, read: Read) -> Response {
    let body = view.snapshot_with_roles().response(read, Encoding::Protobuf);
    let bytes = body.bytes;
    let encoded = body.concat();
    assert_eq!(encoded.len(), bytes, "the length should match the announced length");
    let merged = mezzo_proto::merge_duplicate_fields::<Response>(&encoded);
    assert_eq!(merged, encoded, "no singular field should occur twice");
    let response = Response::decode(encoded).expect("a response");

    let json = view.snapshot_with_roles().response(read, Encoding::Json).concat();
    let json: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
    let expected: serde_json::Value =
        serde_json::from_slice(&mezzo_proto::json::to_vec(&response)).expect("JSON");
    assert_eq!(
        without_empty_lists(json),
        expected,
        "JSON and protobuf should have the same content"
    );
    response
}

/// Removes all empty lists from a JSON value, so that two responses can be compared. The generated
/// JSON mapping omits empty lists, but responses such as GET_STATE include them, as in Mesos.
fn without_empty_lists(value: serde_json::Value) -> serde_json::Value {
    use serde_json::Value;
    match value {
        Value::Object(fields) => {
            let kept = fields.into_iter().filter(|(_, value)| *value != Value::Array(Vec::new()));
            kept.map(|(name, value)| (name, without_empty_lists(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(without_empty_lists).collect(),
        other => other,
    }
}
