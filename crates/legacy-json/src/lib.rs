//! The JSON format of Mesos' legacy endpoints, such as `/state`: flat resources, `slave_id`,
//! numbers as doubles. Field names, types and order follow Mesos 1.11: `src/common/http.cpp`,
//! `src/master/readonly_handler.cpp` and `src/slave/http.cpp`.
//!
//! All output is appended to a buffer; there is no I/O.
//!
//! | Module | Contents |
//! |---|---|
//! | `object` | JSON objects and lists |
//! | `resources` | resources and attributes |
//! | `task` | tasks and their statuses |
//! | `entities` | executors, offers, and parts of agents and frameworks |
//! | `file_mode` | the modes of files in sandboxes |

mod entities;
mod file_mode;
mod object;
mod resources;
mod task;

use mezzo_proto::{json, v1};

pub use entities::{
    AGENT_CAPABILITIES, agent_info, capabilities, command, executor, hide_capabilities,
    is_hidden_capability, is_multi_role, offer, roles_of, seconds, time,
};
pub use file_mode::mode_text;
pub use object::{Object, list, number, object, text};
pub use resources::{
    amounts, attributes, by_role, endpoint_resource, full_resources, proto_resources, quantities,
    resources, scalars, to_endpoint_format,
};
pub use task::{allocation_role, task, task_info};

/// Writes `"labels":[{"key":"k","value":"v"}]` if the labels are set.
pub fn labels(object: &mut Object<'_>, labels: &Option<v1::Labels>) {
    if let Some(labels) = labels {
        object.list("labels", &labels.labels, |out, label| out.extend(json::to_vec(label)));
    }
}
