//! Executors, offers, and parts of agents and frameworks.

use mezzo_proto::v1;
use mezzo_proto::v1::agent_info::capability::Type as AgentCapability;
use mezzo_proto::v1::framework_info::capability::Type as Capability;

use crate::labels;
use crate::object::{Object, number, object, text};
use crate::resources::{attributes, proto_resources};
use crate::task::allocation_role;

/// The capabilities of every agent that uses this release's protocol.
pub const AGENT_CAPABILITIES: [AgentCapability; 7] = [
    AgentCapability::MultiRole,
    AgentCapability::HierarchicalRole,
    AgentCapability::ReservationRefinement,
    AgentCapability::ResizeVolume,
    AgentCapability::AgentOperationFeedback,
    AgentCapability::AgentDraining,
    AgentCapability::TaskResourceLimits,
];

/// Writes an executor and the id of its agent.
pub fn executor(out: &mut Vec<u8>, info: &v1::ExecutorInfo, agent: &v1::AgentId) {
    object(out, |object| {
        object.text("executor_id", &info.executor_id.value);
        object.text("name", info.name.as_deref().unwrap_or_default());
        object.text("framework_id", info.framework_id.as_ref().map_or("", |id| &id.value));
        object.field("command", |out| command(out, &info.command.clone().unwrap_or_default()));
        object.field("resources", |out| proto_resources(out, &info.resources));
        // The role is taken from the resources. Command executors have no resources, so they get no
        // `role` field.
        if !info.resources.is_empty() {
            object.text("role", allocation_role(&info.resources));
        }
        labels(object, &info.labels);
        if info.r#type.is_some() {
            object.text("type", info.r#type().as_str_name());
        }
        object.text("slave_id", &agent.value);
    });
}

/// Writes a command.
pub fn command(out: &mut Vec<u8>, command: &v1::CommandInfo) {
    object(out, |object| {
        if let Some(shell) = command.shell {
            object.boolean("shell", shell);
        }
        if let Some(value) = &command.value {
            object.text("value", value);
        }
        object.list("argv", &command.arguments, |out, argument| text(out, argument));
        if let Some(environment) = &command.environment {
            object.message("environment", environment);
        }
        object.list("uris", &command.uris, |out, uri| {
            let mut object = Object::begin(out);
            object.text("value", &uri.value);
            object.boolean("executable", uri.executable.unwrap_or_default());
            object.end();
        });
    });
}

/// Writes an offer as it appears under its framework.
pub fn offer(out: &mut Vec<u8>, offer: &v1::Offer) {
    object(out, |object| {
        object.text("id", &offer.id.value);
        object.text("framework_id", &offer.framework_id.value);
        object.message("allocation_info", &offer.allocation_info.clone().unwrap_or_default());
        object.text("slave_id", &offer.agent_id.value);
        object.field("resources", |out| proto_resources(out, &offer.resources));
    });
}

/// Writes the agent fields that are known even while the agent is disconnected.
pub fn agent_info(object: &mut Object<'_>, info: &v1::AgentInfo) {
    object.text("id", info.id.as_ref().map_or("", |id| &id.value));
    object.text("hostname", &info.hostname);
    object.integer("port", info.port());
    object.field("attributes", |out| attributes(out, &info.attributes));
    if let Some(domain) = &info.domain {
        object.message("domain", domain);
    }
}

/// Writes a framework's capabilities, such as `["PARTITION_AWARE","MULTI_ROLE"]`.
pub fn capabilities(object: &mut Object<'_>, info: &v1::FrameworkInfo) {
    object.list("capabilities", &info.capabilities, |out, capability| {
        text(out, capability.r#type().as_str_name());
    });
}

/// Returns whether the APIs leave this capability out. Mezzo's schedulers have it on almost every
/// cluster, and the tools for Mesos cannot decode it.
pub fn is_hidden_capability(capability: &v1::framework_info::Capability) -> bool {
    matches!(capability.r#type(), Capability::AgentConditions | Capability::CompactUpdates)
}

/// Removes the [hidden capabilities](is_hidden_capability) from a framework that the APIs show.
pub fn hide_capabilities(info: &mut v1::FrameworkInfo) {
    info.capabilities.retain(|capability| !is_hidden_capability(capability));
}

/// Returns whether the framework lists its roles in `roles` rather than in `role`.
pub fn is_multi_role(info: &v1::FrameworkInfo) -> bool {
    info.capabilities.iter().any(|capability| capability.r#type() == Capability::MultiRole)
}

/// Returns the roles to which a framework is subscribed.
pub fn roles_of(info: &v1::FrameworkInfo) -> Vec<&str> {
    if is_multi_role(info) {
        return info.roles.iter().map(String::as_str).collect();
    }
    #[expect(deprecated, reason = "Mesos clients without MULTI_ROLE use the old field")]
    let role = info.role.as_deref();
    vec![role.unwrap_or("*")]
}

/// Converts Unix time from nanoseconds to seconds.
pub fn seconds(unix_ns: i64) -> f64 {
    unix_ns as f64 / 1e9
}

/// Writes a timestamp field in seconds since the epoch.
pub fn time(object: &mut Object<'_>, name: &str, unix_ns: i64) {
    object.field(name, |out| number(out, seconds(unix_ns)));
}
