//! Kernel parameters of a container's own namespaces.
//!
//! The host's root writes them, so a pattern such as `net.*` would not be safe: some of these
//! parameters load modules, and some were shared by all namespaces in earlier kernels.

use super::{ContainerError, ContainerRequest, NetworkMode};

const IPC_NAMES: &[&str] = &[
    "fs.mqueue.msg_default",
    "fs.mqueue.msg_max",
    "fs.mqueue.msgsize_default",
    "fs.mqueue.msgsize_max",
    "fs.mqueue.queues_max",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shm_rmid_forced",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
];

/// Forwarding is missing, because a container on two networks would connect them.
const NETWORK_NAMES: &[&str] = &[
    "net.core.somaxconn",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.tcp_fastopen",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_max_syn_backlog",
    "net.ipv4.tcp_mtu_probing",
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_retries2",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syn_retries",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_tw_reuse",
    "net.ipv4.tcp_wmem",
    "net.ipv6.conf.all.disable_ipv6",
    "net.ipv6.conf.default.disable_ipv6",
    "net.ipv6.conf.lo.disable_ipv6",
];

/// Maximum length of a value. The longest values are lists of reserved ports.
const VALUE_BYTES_MAX: usize = 256;

/// Returns whether a container may set the kernel parameter `name`.
pub fn is_container_sysctl(name: &str) -> bool {
    IPC_NAMES.contains(&name) || NETWORK_NAMES.contains(&name)
}

impl ContainerRequest {
    /// Reads `NAME=VALUE`. As in Docker, a later value replaces an earlier value.
    pub(super) fn read_sysctl(
        &mut self,
        text: &str,
        invalid: impl Fn(&str) -> ContainerError,
    ) -> Result<(), ContainerError> {
        let (name, value) = text.split_once('=').ok_or_else(|| invalid("use NAME=VALUE"))?;
        if !is_container_sysctl(name) {
            return Err(invalid(
                "a task cannot set this kernel parameter; docs/apps/containers.md lists the \
                 allowed parameters",
            ));
        }

        let is_numeric = value.contains(|c: char| c.is_ascii_digit())
            && value.chars().all(|c| c.is_ascii_digit() || matches!(c, ' ' | '\t' | ',' | '-'));
        if !is_numeric || value.len() > VALUE_BYTES_MAX {
            let rule = format!("the value must be numbers, in at most {VALUE_BYTES_MAX} bytes");
            return Err(invalid(&rule));
        }
        self.sysctls.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Refuses the parameters of a namespace that the container shares with the host.
    pub(super) fn check_sysctls(&self) -> Result<(), ContainerError> {
        for name in self.sysctls.keys() {
            let (is_shared, namespace) = if NETWORK_NAMES.contains(&name.as_str()) {
                (self.network == NetworkMode::Host, "network")
            } else {
                (self.host_ipc_namespace, "IPC namespace")
            };

            if is_shared {
                let rule = format!(
                    "it would change the machine, because the container shares the host's \
                     {namespace}; remove the parameter"
                );
                return Err(ContainerError::with_value("the kernel parameter", name, rule));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_parameters_that_would_reach_the_machine() {
        let read = |text| ContainerRequest::check_docker_parameter("sysctl", text);
        read("net.ipv4.ip_local_port_range=1024 65000").unwrap();
        for text in [
            "vm.max_map_count=1",
            "kernel.core_pattern=1",
            "net.netfilter.nf_conntrack_max=1",
            "net.core.somaxconn/../../../vm/swappiness=1",
            "net.core.somaxconn=",
            "net.core.somaxconn",
        ] {
            read(text).expect_err(text);
        }

        for name in ["net.core.somaxconn", "kernel.shmmax"] {
            let sysctls = [(name.to_owned(), "1".to_owned())].into();
            let own =
                ContainerRequest { sysctls, network: NetworkMode::None, ..Default::default() };
            own.check_sysctls().unwrap();
            let shared =
                ContainerRequest { network: NetworkMode::Host, host_ipc_namespace: true, ..own };
            shared.check_sysctls().expect_err(name);
        }
    }
}
