//! The context of a container's command: its user, capabilities, system call filter and
//! environment.
//!
//! Commands that join the container later, such as health checks, run in the same context. The
//! launcher remembers it from the launch, and passes it to the new binary in memory during an
//! upgrade. The context cannot be read from the container's processes, because a task may change
//! their settings. The agent keeps a copy in a file, but without the environment, which may contain
//! secrets.

use mezzo_agent_container::{ProcessSpec, ResourceLimit};
use prost::bytes::Bytes;

use crate::launch::ExecPlan;
use crate::wire::EnterCall;

/// The settings that a container's command was launched with. Later versions read this message from
/// files and during upgrades, so never change or reuse a protobuf tag.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CommandContext {
    /// User id as the host sees it, even if the container has a user namespace. The same holds for
    /// `gid` and `groups`.
    #[prost(uint32, tag = "1")]
    pub uid: u32,
    #[prost(uint32, tag = "2")]
    pub gid: u32,
    #[prost(uint32, repeated, tag = "3")]
    pub groups: Vec<u32>,
    /// Capability bounding set: bit N for capability N.
    #[prost(uint64, tag = "4")]
    pub capabilities: u64,
    /// The seccomp filter; empty if there is none. Containers with the same filter share this
    /// buffer.
    #[prost(bytes = "bytes", tag = "5")]
    pub system_calls: Bytes,
    /// The environment as `NAME=value` entries, each followed by a zero byte. The launcher may
    /// clear this field in its stored context to save memory. Checks that use the stored context
    /// then inherit the environment of the container's first process.
    #[prost(bytes = "vec", tag = "6")]
    pub environment: Vec<u8>,
    #[prost(bool, tag = "7")]
    pub no_new_privileges: bool,
    #[prost(bool, tag = "8")]
    pub user_namespace: bool,
    /// The command's working directory; empty means the sandbox.
    #[prost(bytes = "vec", tag = "9")]
    pub working_directory: Vec<u8>,
    #[prost(message, repeated, tag = "10")]
    pub rlimits: Vec<ResourceLimit>,
    #[prost(uint64, tag = "11")]
    pub ambient_capabilities: u64,
    #[prost(bool, tag = "12")]
    pub terminal: bool,
    #[prost(bool, tag = "13")]
    pub input: bool,
    #[prost(string, optional, tag = "14")]
    pub hostname: Option<String>,
}

impl CommandContext {
    pub(crate) fn of(plan: &ExecPlan) -> CommandContext {
        let variables = plan.environment.iter().map(|variable| variable.as_bytes_with_nul());
        let environment = variables.collect::<Vec<_>>().concat();
        CommandContext { environment, ..CommandContext::without_environment(&plan.spec) }
    }

    pub(crate) fn without_environment(spec: &ProcessSpec) -> CommandContext {
        let rootfs = spec.rootfs.as_ref();
        CommandContext {
            uid: spec.uid,
            gid: spec.gid,
            groups: spec.groups.clone(),
            capabilities: spec.capabilities(),
            system_calls: spec.system_calls.clone().into(),
            environment: Vec::new(),
            no_new_privileges: spec.no_new_privileges(),
            user_namespace: spec.user_namespace,
            working_directory: rootfs
                .map(|rootfs| rootfs.working_directory.clone())
                .unwrap_or_default(),
            rlimits: spec.rlimits.clone(),
            ambient_capabilities: spec.ambient_capabilities,
            terminal: spec.terminal,
            input: spec.input,
            hostname: spec.hostname.clone(),
        }
    }

    /// Returns the approximate memory use in bytes.
    pub(crate) fn size(&self) -> usize {
        self.environment.len()
            + self.system_calls.len()
            + size_of_val(self.groups.as_slice())
            + self.working_directory.len()
    }

    /// Copies the container's user, restrictions and environment into a request to run a command in
    /// that container. The request's own environment variables take precedence.
    pub(crate) fn apply(&self, call: &mut EnterCall) {
        self.apply_without_environment(call);
        let variables = self.environment.split(|&byte| byte == 0).filter(|text| !text.is_empty());
        call.environment.splice(0..0, variables.map(<[u8]>::to_vec));
    }

    /// Copies the container's user and restrictions into a request to run a command in that
    /// container.
    pub(crate) fn apply_without_environment(&self, call: &mut EnterCall) {
        call.uid = self.uid;
        call.gid = self.gid;
        call.groups.clone_from(&self.groups);
        call.capabilities = Some(self.capabilities);
        call.no_new_privileges = self.no_new_privileges;
        call.user_namespace = self.user_namespace;
        call.working_directory.clone_from(&self.working_directory);
        call.rlimits.clone_from(&self.rlimits);
        call.ambient_capabilities = self.ambient_capabilities;
        call.system_calls = self.system_calls.to_vec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_user_of_request() {
        let context = CommandContext {
            uid: 7,
            gid: 8,
            groups: vec![8, 9],
            capabilities: 3,
            system_calls: vec![1; 8].into(),
            environment: b"A=1\0B=2\0".to_vec(),
            no_new_privileges: true,
            ..CommandContext::default()
        };
        let request_variables = vec![b"A=3".to_vec()];
        let mut call =
            EnterCall { groups: vec![0], environment: request_variables, ..EnterCall::default() };

        context.apply(&mut call);
        assert_eq!((call.uid, call.gid, call.groups), (7, 8, vec![8, 9]));
        assert_eq!((call.capabilities, call.system_calls), (Some(3), vec![1; 8]));
        assert!(call.no_new_privileges);
        assert_eq!(call.environment, [b"A=1", b"B=2", b"A=3"]);
    }
}
