//! `confinement`: drops capabilities, makes kernel settings read-only, and hides the files of the
//! agent and of other containers.
//!
//! Frameworks cannot opt out. The isolator needs Linux 5.12.
//!
//! - `/sys`, the cgroups and the kernel settings in `/proc` are read-only.
//! - Setuid programs and file capabilities gain no privileges. With `--allow-privilege-escalation`,
//!   that still holds in sandboxes and volumes.
//! - The agent's database and keys, `--secrets`, the launcher's socket, and a `--master` file with
//!   a password are hidden. If an operator replaces a key file, running root tasks can read the new
//!   file.
//! - `/run/dbus`, `/run/user` and other mounts of procfs are hidden. `/dev/shm` and `/dev/pts` are
//!   private, and no task inherits the agent's keyring.
//! - Neither the agent nor a task can load modules, access I/O ports or `/dev/mem`, set the clock
//!   or reboot. A launcher that an older agent has started keeps its capabilities until the next
//!   boot.

use mezzo_types::capability_bit;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};

/// Docker's default capabilities without `NET_RAW`, with which a task could read all network
/// traffic of the host.
pub const DEFAULT_CAPABILITIES: &str = "AUDIT_WRITE,CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,MKNOD,NET_BIND_SERVICE,\
                                        SETFCAP,SETGID,SETPCAP,SETUID,SYS_CHROOT";

/// An invalid list of capabilities. Each message includes its cause, because clap prints no
/// sources.
#[derive(Debug, thiserror::Error)]
pub enum CapabilitiesError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("`capabilities`: {0}")]
    List(serde_json::Error),
    #[error("unknown capability `{0}`; use a name such as NET_ADMIN, or ALL")]
    Unknown(String),
}

/// Parses `NAME,…`, `ALL` or Mesos' JSON format into a set with bit N for capability N.
///
/// # Errors
/// Fails on an unknown capability name.
pub fn parse_capabilities(text: &str) -> Result<u64, CapabilitiesError> {
    let text = text.trim();
    if text == "ALL" {
        return Ok(u64::MAX);
    }

    let names: Vec<String> = match text.strip_prefix('{') {
        Some(_) => {
            let json: serde_json::Value = serde_json::from_str(text)?;
            serde_json::from_value(json["capabilities"].clone()).map_err(CapabilitiesError::List)?
        }
        None => text.split(',').map(|name| name.trim().to_owned()).collect(),
    };

    let mut set = 0;
    for name in names.into_iter().filter(|name| !name.is_empty()) {
        set |= capability_bit(&name).ok_or(CapabilitiesError::Unknown(name))?;
    }
    Ok(set)
}

/// Restricts a container's capabilities and its view of the host's files.
#[derive(Debug)]
pub struct ConfinementIsolator {
    capabilities: u64,
    allow_privilege_escalation: bool,
}

impl ConfinementIsolator {
    pub fn new(capabilities: u64, allow_privilege_escalation: bool) -> Self {
        ConfinementIsolator { capabilities, allow_privilege_escalation }
    }
}

impl Isolator for ConfinementIsolator {
    fn name(&self) -> &'static str {
        "confinement"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        // The paths to hide are added later in the launch, when the sandbox exists.
        let confinement = plan.process.confinement.get_or_insert_default();
        confinement.capabilities = self.capabilities;
        confinement.no_new_privileges = !self.allow_privilege_escalation;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_capability_spellings() {
        assert_eq!(parse_capabilities("CHOWN, CAP_KILL").unwrap(), 1 | 1 << 5);
        assert_eq!(parse_capabilities(r#"{"capabilities": ["SYS_ADMIN"]}"#).unwrap(), 1 << 21);
        assert_eq!(parse_capabilities("").unwrap(), 0);
        assert_eq!(parse_capabilities("ALL").unwrap(), u64::MAX);
        assert_eq!(parse_capabilities(DEFAULT_CAPABILITIES).unwrap().count_ones(), 13);
        assert!(parse_capabilities("CHOWN,FLY").expect_err("none").to_string().contains("`FLY`"));
        parse_capabilities(r#"{"capabilities": 3}"#).expect_err("no list");
    }
}
