//! The segments of a container on the cluster network.
//!
//! A *segment* is a named group of the tasks of one role. Masters and agents keep the addresses of
//! a segment as they keep those of a role, under a [key](segment_keys) that no role can have.

use mezzo_proto::v1;

use super::{ContainerError, is_cluster_network};

/// Maximum number of segments that a container joins, and that it admits. Each admitted segment is
/// a rule that new connections pass.
const SEGMENTS_MAX: usize = 128;
/// Maximum length of a segment's name, which each status update repeats.
pub const SEGMENT_BYTES_MAX: usize = 128;

/// The settings that separate a container from other tasks of its role, and from the outside.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segments {
    /// The segments that the container is in.
    pub joined: Vec<String>,
    /// The segments whose tasks may connect. Unless the list is empty, the role's tasks without a
    /// segment may connect too.
    pub admitted: Vec<String>,
    /// True if the container may connect only to addresses of the cluster network.
    pub is_internal: bool,
}

impl Segments {
    /// Returns whether `info` has any of these settings.
    pub fn are_set_in(info: &v1::NetworkInfo) -> bool {
        info.internal() || !info.segments.is_empty() || !admitted(info).is_empty()
    }

    /// Returns the keys of the addresses that a container of `role` admits.
    pub fn admitted_keys(&self, role: &str) -> Vec<String> {
        if self.admitted.is_empty() {
            return Vec::new();
        }
        segment_keys(role, &self.admitted).chain(segment_keys(role, &[])).collect()
    }

    pub(super) fn parse(info: &v1::NetworkInfo) -> Result<Self, ContainerError> {
        if Self::are_set_in(info) && !is_cluster_network(info.name()) {
            let rule = "only the network 'cluster' has segments, and can be internal; use that \
                        network";
            return Err(ContainerError::with_value("the network", info.name(), rule));
        }

        Ok(Self {
            joined: parse_names(&info.segments)?,
            admitted: parse_names(admitted(info))?,
            is_internal: info.internal(),
        })
    }
}

/// Returns the keys under which a task of `role` in these `segments` is listed, besides its role.
/// The role's tasks without a segment share one key.
pub fn segment_keys<'a>(role: &'a str, segments: &'a [String]) -> impl Iterator<Item = String> {
    let names = segments.iter().map(String::as_str).chain(segments.is_empty().then_some(""));
    // A role cannot contain a space, so no name leads into the keys of another role.
    names.map(move |name| format!("{role} {name}"))
}

fn admitted(info: &v1::NetworkInfo) -> &[String] {
    info.allow_from.as_ref().map_or(&[], |allowed| &allowed.segments)
}

fn parse_names(names: &[String]) -> Result<Vec<String>, ContainerError> {
    if names.len() > SEGMENTS_MAX {
        let rule = format!("a list can have at most {SEGMENTS_MAX} segments");
        return Err(ContainerError::new("the segments", rule));
    }

    let is_valid = |name: &String| {
        (1..=SEGMENT_BYTES_MAX).contains(&name.len()) && name.chars().all(|c| c.is_ascii_graphic())
    };
    if let Some(name) = names.iter().find(|name| !is_valid(name)) {
        let rule = format!("use 1 to {SEGMENT_BYTES_MAX} ASCII characters, without spaces");
        return Err(ContainerError::with_value("the segment", name, rule));
    }
    Ok(names.to_vec())
}
