//! The formats of the scheduler's records. `tests/scheduler/records` has samples of each.

mod volumes;

use mezzo_format::{Format, Records};
use serde_json::{Value, json};

use crate::encoding::encode;

/// The key of the number. A scheduler without formats takes it for a damaged record of the
/// framework's ids, and refuses to lead.
pub(crate) const FORMAT_KEY: &str = "framework:format";

pub(crate) const FORMAT: Format<Records> = Format::new(&[leave_release_0_2, volumes::join_records]);

fn leave_release_0_2(records: &mut Records) {
    // The progress of a deployment follows from its apps.
    records.retain(|key, _| !key.starts_with("step:"));

    for (_, record) in records.iter_mut().filter(|(key, _)| key.starts_with("workload:")) {
        if let Some(workload) = with_conditions(record) {
            *record = encode(&workload);
        }
    }
}

/// Turns the single hold of a release into conditions. Returns `None` if nothing must change.
fn with_conditions(record: &[u8]) -> Option<Value> {
    let mut workload: Value = serde_json::from_slice(record).ok()?;
    let hold = workload.get("hold")?;
    let needs_promotion = hold == "Canaries";
    let failure = hold.get("Paused");
    if !hold.is_null() && !needs_promotion && failure.is_none() {
        return None;
    }

    workload["hold"] = json!({
        "after": {},
        "needs_promotion": needs_promotion,
        "needs_run": false,
        "failure": failure,
    });
    Some(workload)
}
