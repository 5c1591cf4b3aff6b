//! The formats of the scheduler's records. `tests/scheduler/records` has samples of each.

use mezzo_format::{Format, Records};
use serde_json::{Value, json};

use crate::store::encode;

/// The key of the number. A scheduler without formats takes it for a damaged record of the
/// framework's ids, and refuses to lead.
pub(crate) const FORMAT_KEY: &str = "framework:format";

pub(crate) const FORMAT: Format<Records> = Format::new(&[leave_release_0_2, end_transfer_jobs]);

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

/// Ends the imports and exports that run as jobs. Such a job loses its volume, and its client
/// then fails and removes it.
fn end_transfer_jobs(records: &mut Records) {
    edit_table(records, "version:", |version| {
        if let Some(Value::Object(one_off)) = version.pointer_mut("/2/mezzo/job/oneOff")
            && one_off.remove("transfer").is_some()
        {
            version[2]["mezzo"]["volumes"] = json!([]);
        }
    });
    edit_table(records, "volume:", |volume| {
        if volume.pointer("/standing/Incoming").is_some() {
            volume["standing"] = json!("Deleted");
        }
    });
}

/// Changes the records whose keys begin with `prefix`, and leaves the unreadable records alone.
fn edit_table(records: &mut Records, prefix: &str, change: impl Fn(&mut Value)) {
    for (_, record) in records.iter_mut().filter(|(key, _)| key.starts_with(prefix)) {
        let Ok(old) = serde_json::from_slice::<Value>(record) else { continue };
        let mut new = old.clone();
        change(&mut new);
        if new != old {
            *record = encode(&new);
        }
    }
}
