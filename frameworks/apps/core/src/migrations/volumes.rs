//! Format 3 has one record for each volume.
//!
//! Format 2 has the volumes of instances in the records of instances, of kept reservations and of
//! operations, has a table of histories, and runs imports and exports as jobs.

use std::collections::BTreeMap;

use mezzo_apps_model::InstanceId;
use mezzo_format::Records;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::encoding::encode;

/// The characters of a volume's name that are percent-encoded in the key of its record.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// The new records with their keys, by persistence id.
type Joined = BTreeMap<String, (String, Value)>;

pub(super) fn join_records(records: &mut Records) {
    end_transfer_jobs(records);

    // If several old records name a volume, the first of these tables is right.
    let mut volumes = Joined::new();
    add_views(records, &mut volumes);
    add_instances(records, &mut volumes);
    add_kept(records, &mut volumes);
    add_operations(records, &mut volumes);

    for (_, entry) in table(records, "history:") {
        if let Some((_, volume)) = entry[0].as_str().and_then(|id| volumes.get_mut(id)) {
            volume["history"] = entry[1].clone();
        }
    }
    records.retain(|key, _| !key.starts_with("history:"));
    records.extend(volumes.into_values().map(|(key, volume)| (key, encode(&volume))));
}

/// Takes the volume from the job of a transfer. Its client then fails, and removes the job.
fn end_transfer_jobs(records: &mut Records) {
    for (key, mut version) in table(records, "version:") {
        if let Some(Value::Object(one_off)) = version.pointer_mut("/2/mezzo/job/oneOff")
            && one_off.remove("transfer").is_some()
        {
            version[2]["mezzo"]["volumes"] = json!([]);
            records.insert(key, encode(&version));
        }
    }
}

fn add_views(records: &Records, volumes: &mut Joined) {
    for (key, mut volume) in table(records, "volume:") {
        let Some(id) = volume["id"].as_str().map(str::to_owned) else { continue };
        let phase = match volume["standing"].as_str() {
            Some("Prepared") => "Incoming",
            Some("Rival") => "Kept",
            Some(same) => same,
            None if volume.pointer("/standing/Incoming").is_some() => "Deleted",
            None => continue,
        };

        volume["phase"] = json!(phase);
        volume["is_doubtful"] = json!(volume["standing"] == "Rival");
        volume["attachment"] = json!("View");
        volume["creation"] = take(&mut volume, "stage");
        take(&mut volume, "standing");
        volumes.insert(id, (key, volume));
    }
}

fn add_instances(records: &mut Records, volumes: &mut Joined) {
    for (key, mut instance) in table(records, "instance:") {
        let ids = Vec::from_iter(items(&instance["volumes"]).filter_map(Value::as_str));
        let Some(id) = instance["id"].as_str().and_then(InstanceId::parse) else { continue };
        if ids.is_empty() {
            continue;
        }

        // Release 0.2 has stored no sizes. The instance adds them from its definition.
        let mut disks = instance["disks"].clone();
        if items(&disks).next().is_none() {
            let names = ids.iter().filter_map(|id| Some(id.split_once('#')?.1));
            disks = names.map(|name| json!({"name": name, "size_mb": 0})).collect();
        }

        let version = instance["version"].as_str().unwrap_or_default();
        let version = records.get(&format!("version:{}@{version}", id.app));
        // Without its definition, the instance holds its app, and its agent shows the volumes.
        let Some(version) = version.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok())
        else {
            continue;
        };
        let phase = match instance["goal"].as_str() {
            Some("Decommissioned") => "Deleted",
            Some(same @ ("Kept" | "Replaced")) => same,
            _ => "Current",
        };

        let shared = json!({
            "role": version[2]["role"].as_str().unwrap_or("*"),
            "agent": instance["agent"],
            "phase": phase,
            "creation": creation(&instance["volume_state"]),
        });
        add_resources(&id, &instance["index"], &disks, &shared, volumes);
        take(&mut instance, "volume_state");
        records.insert(key, encode(&instance));
    }
}

fn add_kept(records: &mut Records, volumes: &mut Joined) {
    for (key, bytes) in Vec::from_iter(records.extract_if(.., |key, _| key.starts_with("kept:"))) {
        let kept = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let Some(id) = kept["instance"].as_str().and_then(InstanceId::parse) else {
            // An unreadable record must continue to hold its app.
            records.insert(key.replacen("kept:", "volume:", 1) + "@", bytes);
            continue;
        };

        let shared = json!({
            "role": kept["role"],
            "agent": kept["agent"],
            "phase": if kept["is_replaced"] == true { "Replaced" } else { "Kept" },
            "is_doubtful": kept["is_doubtful"] == true,
            "creation": creation(&kept["volume_state"]),
            "former": {
                "precedence": kept["precedence"].as_u64().unwrap_or(0),
                "incarnation": kept["incarnation"],
            },
        });
        add_resources(&id, &kept["index"], &kept["disks"], &shared, volumes);
    }
}

fn add_operations(records: &mut Records, volumes: &mut Joined) {
    for (key, mut operation) in table(records, "operation:") {
        let names = operation["set"]["volumes"].clone();
        let Some(work @ Value::Object(_)) = operation.pointer_mut("/work/Set") else { continue };
        work["selector"] = selector(&work["selector"], &names);

        let destination = work["destination"].clone();
        if let Some(copies) = work.pointer_mut("/destination/volumes/Instance")
            && let Some(id) = copies["instance"].as_str().and_then(InstanceId::parse)
        {
            let mut disks = take(copies, "disks");
            let is_seen = items(&disks).next().is_some();
            if !is_seen {
                let disk =
                    |new: &Value| json!({"name": new["key"]["name"], "size_mb": new["size_mb"]});
                disks = items(&copies["wanted"]).map(disk).collect();
            }

            let shared = json!({
                "role": destination["role"],
                "agent": destination["agent"],
                "phase": "Incoming",
                "creation": if is_seen { "Created" } else { "Requested" },
                "former": {"precedence": 0, "incarnation": 1},
            });
            if !destination["agent"].is_null() {
                add_resources(&id, &copies["index"], &disks, &shared, volumes);
            }
        }
        records.insert(key, encode(&operation));
    }
}

/// `names` are the set's volumes as users see them, such as `data[1]`.
fn selector(old: &Value, names: &Value) -> Value {
    if let Some(set) = old.get("Project") {
        return json!({"attachment": "View", "owner": set["project"], "keys": set["keys"]});
    }

    let own = &old["Instance"];
    let names = items(names).filter_map(|entry| Some(entry.as_str()?.rsplit_once('[')?.0));
    let keys =
        names.map(|name| json!({"project": own["app"], "name": name, "index": own["index"]}));
    json!({"attachment": "Resource", "owner": own["app"], "keys": Value::from_iter(keys)})
}

/// Adds a record with the fields of `shared` for each disk of an instance.
fn add_resources(id: &InstanceId, index: &Value, disks: &Value, shared: &Value, to: &mut Joined) {
    for disk in items(disks) {
        let name = disk["name"].as_str().unwrap_or_default();
        let persistence_id = format!("{id}#{name}");

        let mut volume = shared.clone();
        volume["id"] = json!(persistence_id);
        volume["attachment"] = json!("Resource");
        volume["key"] = json!({"project": id.app, "name": name, "index": index});
        volume["size_mb"] = json!(disk["size_mb"].as_f64().unwrap_or_default() as u64);
        volume["root"] = disk["root"].clone();

        let key = format!("volume:{id}@{}", utf8_percent_encode(name, ENCODED));
        to.entry(persistence_id).or_insert((key, volume));
    }
}

fn creation(old: &Value) -> Value {
    if old == "Reserved" { json!("Created") } else { old.clone() }
}

/// Returns the readable records whose keys begin with `prefix`.
fn table(records: &Records, prefix: &str) -> Vec<(String, Value)> {
    let matching = records.iter().filter(|(key, _)| key.starts_with(prefix));
    let parsed =
        matching.map(|(key, bytes)| Some((key.clone(), serde_json::from_slice(bytes).ok()?)));
    parsed.flatten().collect()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn take(object: &mut Value, field: &str) -> Value {
    object.as_object_mut().and_then(|fields| fields.remove(field)).unwrap_or_default()
}
