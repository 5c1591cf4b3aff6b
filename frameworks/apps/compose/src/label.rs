//! The names of projects and services as segments of ids.
//!
//! The segments of an app's id must together fit into one DNS label. A name that is too long ends
//! with a hash instead, so that it stays distinct, and the same at each `apply`.

use mezzo_apps_model::PathId;

const DNS_LABEL_LENGTH: usize = 63;
/// Length of a hash, and thus of the shortest name.
const HASH_LENGTH: usize = 8;
/// The part of a DNS label that a shortened project leaves for its services.
const SERVICE_LENGTH: usize = 24;

/// Turns a name into a segment of an id.
pub(crate) fn label(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '.', '/'], "-").trim_matches('-').to_owned()
}

/// Returns the label of a service in `group`.
pub(crate) fn of_service(name: &str, group: &PathId) -> String {
    shorten(label(name), room_in(group))
}

/// Returns the label of a project in `base`. Shortens it only if it leaves no room for a hash.
pub(crate) fn of_project(name: &str, base: &PathId) -> String {
    let label = label(name);
    let room = room_in(base);
    if label.len() + 1 + HASH_LENGTH <= room {
        return label;
    }
    shorten(label, room.saturating_sub(1 + SERVICE_LENGTH))
}

fn room_in(group: &PathId) -> usize {
    DNS_LABEL_LENGTH.saturating_sub(group.segments().map(|segment| segment.len() + 1).sum())
}

fn shorten(label: String, length_max: usize) -> String {
    if label.len() <= length_max.max(HASH_LENGTH) {
        return label;
    }

    // FNV-1a. Another function would rename the services, and so separate them from their data.
    let hash = label
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let stem_length = length_max.saturating_sub(1 + HASH_LENGTH);
    let shortened = format!("{label:.stem_length$}-{hash:08x}");
    shortened.trim_start_matches('-').to_owned()
}
