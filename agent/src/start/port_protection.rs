//! Decides which ports belong to the task that holds them, and reports any gap in that protection.
//!
//! Offered ports that overlap `net.ipv4.ip_local_port_range` are added to
//! `net.ipv4.ip_local_reserved_ports` until the next boot, unless less than half of the range would
//! remain. An agent with a gap keeps getting tasks. `mezzo dev` offers everyday ports and has one
//! tenant, so it neither protects its ports nor warns.

use mezzo_agent_accounting::{Feature, PortPolicy, Status};
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_containerizer::isolators::Isolators;
use mezzo_telemetry::chain;
use mezzo_types::Ranges;

use super::AgentError;
use super::ephemeral_range::{EphemeralRange, EphemeralRangeError, port_numbers};
use crate::flags::Flags;

/// The reason that a task can bind the ports of other tasks. `mezzo status` shows the message as
/// the remedy.
#[derive(Debug, thiserror::Error)]
pub enum ProtectionGap {
    #[error("set the agent's --ports-policy to protect, which is the default")]
    Policy,
    #[error("add 'ports' to the agent's --isolation")]
    NoIsolator,
    #[error("run `mezzo doctor` on the agent's machine; the eBPF feature 'ports' is off: {0}")]
    NoEbpf(String),
    #[error(
        "remove the ports {0} from the agent's --resources or from the kernel's ephemeral ports, \
         and restart the agent"
    )]
    Ephemeral(Ranges, #[source] EphemeralRangeError),
}

/// The protection of the agent's ports. The default protects and reports nothing.
#[derive(Debug, Default)]
pub(super) struct PortProtection {
    ports: Ranges,
    gap: Option<ProtectionGap>,
}

impl PortProtection {
    /// Determines which of the `offered` ports eBPF will protect, and keeps the kernel from using
    /// them as ephemeral ports. A client with such a source port could lose its replies.
    pub(super) fn prepare(flags: &Flags, offered: Ranges) -> Result<Self, AgentError> {
        let policy = flags.isolation.ports_policy;
        if offered.is_empty() || (flags.shares_ports && policy != PortPolicy::Enforce) {
            return Ok(Self::default());
        }
        if matches!(policy, PortPolicy::Observe | PortPolicy::Off) {
            return Ok(Self::disabled(ProtectionGap::Policy));
        }
        if !Isolators::includes_ports(&flags.isolation.isolators) {
            return Ok(Self::disabled(ProtectionGap::NoIsolator));
        }

        let ephemeral = EphemeralRange::read().map_err(AgentError::EphemeralPorts)?;
        let overlap = ephemeral.overlap(&offered);
        let mut protection = PortProtection { ports: offered, gap: None };
        if overlap.is_empty() {
            return Ok(protection);
        }

        match ephemeral.reserve(&overlap) {
            Ok(()) => {
                tracing::info!(ports = %overlap, "added ports to net.ipv4.ip_local_reserved_ports");
            }
            Err(error) if policy == PortPolicy::Enforce => {
                return Err(AgentError::OfferedPorts(ProtectionGap::Ephemeral(overlap, error)));
            }
            Err(error) => {
                protection.ports.subtract(&overlap);
                protection.gap = Some(ProtectionGap::Ephemeral(overlap, error));
            }
        }
        Ok(protection)
    }

    fn disabled(gap: ProtectionGap) -> Self {
        PortProtection { ports: Ranges::default(), gap: Some(gap) }
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        port_numbers(&self.ports)
    }

    /// Waits until the eBPF programs are loaded, and reports any gap to the master.
    ///
    /// # Errors
    /// Fails if `--ports-policy=enforce` is set, but eBPF cannot check ports.
    pub(super) async fn verify(self, containers: &Containerizer) -> Result<(), AgentError> {
        let gap = match containers.feature_status(Feature::Ports).await {
            Some(Status::Off(reason)) if containers.enforces_ports() => {
                return Err(AgentError::PortsNotEnforceable(reason));
            }
            Some(Status::Off(reason)) if !self.ports.is_empty() => {
                Some(ProtectionGap::NoEbpf(reason))
            }
            _ => self.gap,
        };

        if let Some(gap) = gap {
            let remedy = chain(&gap).to_string();
            tracing::warn!("the offered ports are not protected; {remedy}");
            containers.report_unprotected_ports(remedy);
        }
        Ok(())
    }
}
