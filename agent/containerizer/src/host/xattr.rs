//! The names of the extended attributes in which the agent keeps its notes on files.

use std::ffi::CString;

/// Returns the full name of an attribute. Tasks cannot change the namespace `trusted`, but only
/// root can use it.
pub(crate) fn xattr_name(name: &str) -> CString {
    let namespace = if mezzo_agent_sys::is_rootless() { "user" } else { "trusted" };
    CString::new(format!("{namespace}.mezzo.{name}")).unwrap_or_default()
}
