//! Kernel settings of the calling thread's network namespace.

use std::path::Path;
use std::{fs, io};

const ROOT: &str = "/proc/sys/net";

/// Changes a setting such as `ipv4/ip_forward`.
pub(crate) fn set(name: &str, value: &str) -> io::Result<()> {
    fs::write(Path::new(ROOT).join(name), value)
}

pub(crate) fn is_enabled(name: &str) -> io::Result<bool> {
    Ok(fs::read_to_string(Path::new(ROOT).join(name))?.trim() != "0")
}

/// Turns on a setting unless it is on. Writing a global setting again can reset the values of all
/// interfaces.
pub(crate) fn enable(name: &str) -> io::Result<()> {
    if !is_enabled(name)? {
        tracing::info!("enabling {ROOT}/{name}");
        set(name, "1")?;
    }
    Ok(())
}

/// Enables or disables IPv6 on an interface. Disabling also succeeds on a kernel without IPv6.
pub(crate) fn set_ipv6(interface: &str, enabled: bool) -> io::Result<()> {
    match set(&format!("ipv6/conf/{interface}/disable_ipv6"), if enabled { "0" } else { "1" }) {
        Err(error) if !enabled && error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
