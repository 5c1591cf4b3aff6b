//! Reproducible transcripts of the traffic between a client and a daemon. Placeholders replace the
//! values that vary between runs (ids, times, ports).
//!
//! Each transcript is compared with its file in `transcripts/`. `MEZZO_RECORD=1` rewrites the file
//! instead; review the change before you commit it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::Value;

use super::wiretap::RecordedMessage;

/// Compares the recorded traffic with the transcript file `name`.
pub fn check(name: &str, traffic: &[RecordedMessage]) {
    let path: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "../conformance", "transcripts", &format!("{name}.txt")]
            .iter()
            .collect();
    let found = transcript(traffic);
    if std::env::var_os("MEZZO_RECORD").is_some() {
        std::fs::write(&path, &found).expect("the transcript should be written");
        return;
    }

    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    if found != expected {
        let line_index = found.lines().zip(expected.lines()).position(|(a, b)| a != b);
        let line_index =
            line_index.unwrap_or_else(|| found.lines().count().min(expected.lines().count()));
        panic!(
            "the transcript {} differs at line {}\nexpected: {}\n got: {}\nfull \
             transcript:\n{found}",
            path.display(),
            line_index + 1,
            expected.lines().nth(line_index).unwrap_or("the end"),
            found.lines().nth(line_index).unwrap_or("the end"),
        );
    }
}

fn transcript(traffic: &[RecordedMessage]) -> String {
    let mut placeholders = Placeholders::default();
    let mut out = String::new();
    for message in traffic {
        match message {
            RecordedMessage::Call { request_line, body, code, response_body } => {
                let body = body.clone().map(|body| placeholders.mask("", body));
                let body = body.map_or(String::new(), |body| format!(" {body}"));
                let code = code.map_or("no answer".to_owned(), |code| code.to_string());

                // Include the response body only for errors. Another test covers the bodies of
                // successful responses.
                let is_error = code.starts_with(['4', '5']);
                let error_body = if is_error {
                    format!(": {}", placeholders.replace_known_ids(response_body))
                } else {
                    String::new()
                };
                let _ = writeln!(out, "> {request_line}{body}\n  = {code}{error_body}");
            }
            RecordedMessage::Event(event) if event["type"] == "HEARTBEAT" => {}
            RecordedMessage::Event(event) => {
                let _ = writeln!(out, "< {}", placeholders.mask("", event.clone()));
            }
        }
    }
    out
}

/// Placeholders for values that vary between runs, named after the field in which each first
/// appeared.
#[derive(Default)]
struct Placeholders {
    by_text: BTreeMap<String, String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Placeholders {
    fn mask(&mut self, field: &str, value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                let nested_field =
                    |key: &str| if key == "value" { field.to_owned() } else { key.to_owned() };
                let masked = fields.into_iter().map(|(key, value)| {
                    let value = self.mask(&nested_field(&key), value);
                    (key, value)
                });
                Value::Object(masked.collect())
            }
            Value::Array(values) => {
                let singular = field.trim_end_matches('s').to_owned();
                Value::Array(values.into_iter().map(|value| self.mask(&singular, value)).collect())
            }
            Value::Number(_) if is_volatile_number(field) => Value::from("…"),
            Value::String(text) => Value::String(self.mask_string(field, text)),
            other => other,
        }
    }

    fn mask_string(&mut self, field: &str, text: String) -> String {
        if let Some(name) = self.by_text.get(&text) {
            return name.clone();
        }

        let kind = match field {
            "framework_id" => "framework",
            "agent_id" => "agent",
            "offer_id" => "offer",
            "id" if text.contains("-O") => "offer",
            "id" if text.contains("-S") => "agent",
            "uuid" => "uuid",
            "container_id" => "container",
            "id" if text.len() == 36 => "cluster",
            "hostname" | "ip" | "pid" | "sandbox_path" | "version" | "ip_address" => {
                return "…".to_owned();
            }
            "command" => return mask_command(&text),
            _ => return self.replace_known_ids(&text),
        };

        let count = self.counts.entry(kind).or_default();
        *count += 1;
        let name = format!("{kind} {count}");
        self.by_text.insert(text, name.clone());
        name
    }

    /// Replaces known ids in free text.
    fn replace_known_ids(&self, text: &str) -> String {
        // Replace longer ids first, because one id may be a prefix of another.
        let mut known: Vec<(&String, &String)> = self.by_text.iter().collect();
        known.sort_by_key(|(id, _)| std::cmp::Reverse(id.len()));

        let mut text = text.to_owned();
        for (id, name) in known {
            if id.len() >= 8 {
                text = text.replace(id.as_str(), name);
            }
        }
        text
    }
}

/// Masks the paths and addresses in a command, which depend on the machine and the run.
fn mask_command(command: &str) -> String {
    let is_local = |word: &str| word.contains('/') || word.parse::<SocketAddr>().is_ok();
    let words = command.split(' ').map(|word| if is_local(word) { "…" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns true for numeric fields that vary between runs.
fn is_volatile_number(field: &str) -> bool {
    matches!(
        field,
        "timestamp"
            | "port"
            | "ip"
            | "executor_pid"
            | "nanoseconds"
            | "start_time"
            | "elected_time"
    )
}
