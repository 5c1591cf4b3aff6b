//! The formats of the scheduler's records. `tests/engine/records.jsonl` has samples of each.

use mezzo_format::{Format, Records};

/// The key of the number. A scheduler without formats expects the framework's ids there, and
/// refuses to lead.
pub(crate) const FORMAT_KEY: &str = "framework";

pub(crate) const FORMAT: Format<Records> = Format::new(&[move_framework_ids]);

fn move_framework_ids(records: &mut Records) {
    if let Some(ids) = records.remove("framework") {
        records.insert("framework/ids".to_owned(), ids);
    }
}
