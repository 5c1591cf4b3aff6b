//! All messages that Mezzo sends or stores, and their protobuf and JSON encodings.
//!
//! * [`v1`] is Mesos' v1 API with the same names, numbers and types, so Mesos clients work
//!   unchanged. It holds the shared types and one module per API ([`v1::scheduler`],
//!   [`v1::master`], [`v1::agent`], …).
//! * [`plugin`] defines the services that operators' plugins implement.
//! * [`internal`] has the protocols between Mezzo's processes, and [`storage`] has the persisted
//!   records. Neither is a public interface.
//! * [`json`] is Mesos' JSON mapping.
//! * [`decode_checked`] decodes protobuf and checks required fields, which prost does not.
//! * [`raw`] extracts parts of a message that must be forwarded byte for byte.
//! * [`recordio`] frames messages on a stream.
//!
//! The feature `grpc` adds the generated clients and servers. Without it the crate does no I/O and
//! needs no runtime, so the sans-IO cores may depend on it.

#[cfg(feature = "grpc")]
pub mod grpc;
pub mod json;
pub mod raw;
pub mod recordio;
mod redacted;
mod required;
mod wire;

#[cfg(test)]
mod arbitrary;
#[cfg(test)]
mod roundtrip;

pub use required::{
    DecodeError, MAX_DECODED_BYTES, Required, decode_checked, decoded_size, json_escape_bytes,
    memory_of, merge_duplicate_fields,
};

/// Maximum nesting depth of a JSON or protobuf message. The v1 API needs about a dozen levels, plus
/// one for each nested container id.
pub const MAX_DEPTH: usize = 64;

/// Descriptors of every message and service, an encoded `google.protobuf.FileDescriptorSet`, for
/// gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Mesos' v1 API: the common types and, per module, the calls and events of each endpoint.
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code has long functions, and silences lints without saying why"
)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/mezzo.v1.rs"));

    /// Operator API of the agent.
    pub mod agent {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.agent.rs"));
    }
    /// Responses of frameworks to inverse offers.
    pub mod allocator {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.allocator.rs"));
    }
    /// Calls and events between an executor and its agent.
    pub mod executor {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.executor.rs"));
    }
    /// Maintenance schedules.
    pub mod maintenance {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.maintenance.rs"));
    }
    /// Operator API of the master.
    pub mod master {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.master.rs"));
    }
    /// Quota of roles.
    pub mod quota {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.quota.rs"));
    }
    /// Calls and events between a resource provider and its agent.
    pub mod resource_provider {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.resource_provider.rs"));
    }
    /// Calls and events between a framework and the master.
    pub mod scheduler {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.scheduler.rs"));
    }
    /// The secrets that the masters store for each role.
    pub mod secrets {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.secrets.rs"));
    }
    /// The state that the masters keep for frameworks: keys, leases and DNS names.
    pub mod state {
        include!(concat!(env!("OUT_DIR"), "/mezzo.v1.state.rs"));
    }
}

/// Services that plugins implement for masters and agents.
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code has long functions, and silences lints without saying why"
)]
pub mod plugin {
    /// Version 1 of the plugin services: agent plugins, allocation policy, authorizer and secret
    /// resolver.
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/mezzo.plugin.v1.rs"));
    }
}

/// Protocols between Mezzo's own processes; they change with the release.
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code has long functions, and silences lints without saying why"
)]
pub mod internal {
    /// Version 1 of the protocol between an agent and the leading master.
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/mezzo.internal.v1.rs"));
    }
}

/// Records in the replicated log and in the stores. Their field numbers must never change.
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code has long functions, and silences lints without saying why"
)]
pub mod storage {
    /// Version 1 of the stored records, so far the only version.
    pub mod v1 {
        include!(concat!(env!("OUT_DIR"), "/mezzo.storage.v1.rs"));
    }
}
