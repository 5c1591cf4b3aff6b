//! The scheduling class and system load during a measurement.

use anyhow::{Context, Result};

/// Index of the scheduling policy (field 41) in `/proc/<pid>/stat`, counted from the process state
/// (field 3).
const POLICY_FIELD: usize = 41 - 3;

#[derive(Clone, Debug)]
pub struct Conditions {
    /// The scheduling class of this process, which all measured processes inherit.
    pub class: String,
    /// The one-minute load average, which includes the benchmark's own processes.
    pub load: f64,
}

impl Conditions {
    /// Reads the current conditions.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub fn now() -> Result<Conditions> {
        let stat =
            std::fs::read_to_string("/proc/self/stat").context("cannot read /proc/self/stat")?;
        let load = std::fs::read_to_string("/proc/loadavg").context("cannot read /proc/loadavg")?;
        let load = load.split(' ').next().and_then(|load| load.parse().ok());
        Ok(Conditions { class: class(&stat), load: load.context("cannot parse /proc/loadavg")? })
    }
}

fn class(stat: &str) -> String {
    let rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
    match rest.split(' ').nth(POLICY_FIELD) {
        Some("0") => "normal".to_owned(),
        Some("1") => "FIFO".to_owned(),
        Some("2") => "round robin".to_owned(),
        Some("3") => "batch".to_owned(),
        Some("5") => "idle".to_owned(),
        other => format!("policy {}", other.unwrap_or("unknown")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_class_when_process_name_has_parentheses() {
        let fields = (3..=52).map(|field| if field == 41 { 1 } else { 0 }).map(|n| n.to_string());
        let stat = format!("7 (a) b) {}", Vec::from_iter(fields).join(" "));
        assert_eq!(class(&stat), "FIFO");
        assert_eq!(class("7 (a) S"), "policy unknown");
        assert_eq!(
            Conditions::now().expect("the conditions should be readable").class,
            class(
                &std::fs::read_to_string("/proc/self/stat").expect("the file should be readable")
            )
        );
    }
}
