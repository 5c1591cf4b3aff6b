//! Checks the configuration and the alert rules in `packaging/prometheus`.

use std::process::Command;

use anyhow::{Result, bail, ensure};

use super::{read_source, write};
use crate::{apt, cargo};

const CONFIG: &str = "packaging/prometheus/prometheus.yml";
const RULES: &str = "packaging/prometheus/mezzo-rules.yml";
const RULE_TESTS: &str = "xtask/src/docs/alerts_test.yml";
const PAGE: &str = "docs/operate/monitoring.md";

/// Checks the files with promtool, and runs the unit tests of the rules.
///
/// # Errors
/// When promtool is not available, rejects a file, or reports a failed test.
pub fn check() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for (name, source) in
        [("prometheus.yml", CONFIG), ("mezzo-rules.yml", RULES), ("tests.yml", RULE_TESTS)]
    {
        write(&directory.path().join(name), read_source(source)?)?;
    }
    // promtool requires these files, but does not read them.
    for name in ["mezzo/cert.pem", "mezzo/key.pem"] {
        write(&directory.path().join(name), "")?;
    }

    // Take promtool from Debian's `prometheus` package, because conda-forge's package does not
    // include it.
    let program = apt::find_or_unpack("promtool", "prometheus")?;
    for arguments in [["check", "config", "prometheus.yml"], ["test", "rules", "tests.yml"]] {
        let mut promtool = Command::new(&program);
        promtool.current_dir(directory.path()).args(arguments);
        cargo::run(promtool)?;
    }
    Ok(())
}

/// Checks the names in the rules and on their page. `metrics` is the generated list of metrics.
///
/// # Errors
/// When a metric does not exist, or the page omits an alert.
pub fn check_names(metrics: &str) -> Result<()> {
    let rules = read_source(RULES)?;
    let page = read_source(PAGE)?;
    for (path, text) in [(RULES, &rules), (PAGE, &page)] {
        if let Some(name) = unknown_metric(text, metrics) {
            bail!("{path}: unknown metric {name}");
        }
    }

    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(page.contains(&format!("`{alert}`")), "{PAGE} does not list the alert {alert}");
    }
    Ok(())
}

fn unknown_metric<'a>(text: &'a str, metrics: &str) -> Option<&'a str> {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.find(|word| word.starts_with("mezzo_") && !metrics.contains(&format!("`{word}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_unknown_metric() {
        let metrics = "| `mezzo_failed_total` | counter |";
        assert_eq!(unknown_metric("rate(mezzo_failed_total[1m])", metrics), None);
        assert_eq!(unknown_metric("rate(mezzo_failed[1m])", metrics), Some("mezzo_failed"));
    }
}
