//! Generates the list of metrics from the daemons' catalogs, and checks the catalogs against a
//! running cluster.
//!
//! `Metrics` in `crates/telemetry/src/metrics.rs` explains the format of a catalog.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Deserializer, Map, Value};

use super::read_source;
use super::tutorial::{Scrape, matches};

/// Catalog of the metrics that both daemons export.
const SHARED: &str = "crates/telemetry/src/catalog.tsv";
pub const MASTER: &str = "master/src/metrics/catalog.tsv";
pub const MARATHON: &str = "frameworks/apps/src/catalog.tsv";
pub const SERVICES: &str = "frameworks/services/src/catalog.tsv";
pub const ROUTER: &str = "router/daemon/src/catalog.tsv";
pub const AGENT: &str = "agent/src/metrics/catalog.tsv";

/// The declared metrics of one daemon.
pub struct Catalog(Vec<Metric>);

/// A row of a catalog. A name may contain placeholders, such as `<role>`.
struct Metric {
    /// Name in `/metrics`, without the suffix `_total` of a counter.
    family: Option<String>,
    /// Name in `/metrics/snapshot`.
    key: Option<String>,
    /// Prometheus type.
    kind: String,
    labels: BTreeSet<String>,
    /// Condition under which the metric exists; `None` if it always exists.
    condition: Option<String>,
    description: String,
}

/// A metric family in a response of `/metrics`.
#[derive(Debug, Default)]
struct Family<'a> {
    kind: &'a str,
    labels: BTreeSet<&'a str>,
}

impl Catalog {
    /// Reads the catalog at `path`, and adds the metrics that both daemons export.
    pub fn read(path: &str) -> Result<Catalog> {
        Catalog::parse(&(read_source(path)? + &read_source(SHARED)?))
    }

    /// Parses a catalog without adding the shared metrics.
    pub fn parse(text: &str) -> Result<Catalog> {
        let rows = text.lines().filter(|line| !line.starts_with('#'));
        let parse = |row: &str| Metric::parse(row).with_context(|| format!("invalid row {row:?}"));
        rows.map(parse).collect::<Result<_>>().map(Catalog)
    }

    /// Returns the metrics as a Markdown table.
    pub fn table(&self) -> String {
        let header =
            "| `/metrics` | `/metrics/snapshot` | Type | Labels | Condition | Description |\n";
        let rows = String::from_iter(self.0.iter().map(Metric::row));
        format!("{header}|---|---|---|---|---|---|\n{rows}")
    }

    /// Checks that the catalog declares every metric in `scrape`. Also checks that `scrape` has
    /// every metric that always exists according to the catalog.
    pub fn check(&self, scrape: &Scrape) -> Result<()> {
        let families = families(&scrape.prometheus);
        let mut keys = BTreeSet::new();
        for snapshot in Deserializer::from_str(&scrape.snapshot).into_iter::<Map<String, Value>>() {
            keys.extend(snapshot.context("invalid snapshot")?.into_iter().map(|(key, _)| key));
        }

        let mut problems = Vec::new();
        for (name, family) in &families {
            if !self.0.iter().any(|metric| metric.declares_family(name, family)) {
                problems.push(format!("{name} is exported but not declared as {family:?}"));
            }
        }
        for key in &keys {
            if !self.0.iter().any(|metric| metric.declares_key(key)) {
                problems.push(format!("{key} is exported but not declared"));
            }
        }

        for metric in self.0.iter().filter(|metric| metric.condition.is_none()) {
            if let Some(name) = &metric.family
                && !families.iter().any(|(name, family)| metric.declares_family(name, family))
            {
                problems.push(format!("{name} is declared but not exported"));
            }
            if let Some(name) = &metric.key
                && !keys.iter().any(|key| metric.declares_key(key))
            {
                problems.push(format!("{name} is declared but not exported"));
            }
        }

        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(())
    }
}

impl Metric {
    fn parse(row: &str) -> Result<Metric> {
        let [name, kind, endpoints, labels, condition, description] =
            Vec::from_iter(row.split('\t'))[..]
        else {
            bail!("a row must have six columns, separated by tabs");
        };
        ensure!(!description.is_empty(), "the description must not be empty");

        let (base, kind) = match (kind, name.strip_suffix("_ms")) {
            ("timer", Some(base)) => (format!("{base}_seconds"), "histogram"),
            ("counter" | "gauge" | "histogram", _) => (name.to_owned(), kind),
            _ => bail!(
                "the type must be counter, gauge, histogram or timer; a timer's name must end in \
                 _ms"
            ),
        };
        let (family, key) = match endpoints {
            "both" => (Some(format!("mezzo_{}", base.replace('/', "_"))), Some(name.to_owned())),
            "prometheus" => (Some(base), None),
            "snapshot" => (None, Some(name.to_owned())),
            _ => bail!("the endpoints must be `both`, `prometheus` or `snapshot`"),
        };

        Ok(Metric {
            family,
            key,
            kind: kind.to_owned(),
            labels: labels.split(',').filter(|label| *label != "-").map(str::to_owned).collect(),
            condition: (condition != "-").then(|| condition.to_owned()),
            description: description.to_owned(),
        })
    }

    fn row(&self) -> String {
        let Metric { family, key, kind, labels, condition, description } = self;
        let suffix = if kind == "counter" { "_total" } else { "" };
        let family = family.as_ref().map(|name| format!("`{name}{suffix}`")).unwrap_or_default();
        let key = key.as_ref().map(|name| format!("`{name}`")).unwrap_or_default();
        let labels = Vec::from_iter(labels.iter().map(String::as_str)).join(", ");
        let condition = condition.as_deref().unwrap_or_default();
        format!("| {family} | {key} | {kind} | {labels} | {condition} | {description} |\n")
    }

    fn declares_family(&self, name: &str, family: &Family<'_>) -> bool {
        self.kind == family.kind
            && self.labels.iter().map(String::as_str).eq(family.labels.iter().copied())
            && self.family.as_deref().is_some_and(|pattern| is_instance(pattern, name))
    }

    fn declares_key(&self, key: &str) -> bool {
        // The key of a timer's statistic is the timer's name plus a suffix, as in `…_ms/p99`.
        // Remove that suffix.
        let name = match key.rsplit_once('/') {
            Some((timer, _)) if self.kind == "histogram" && timer.ends_with("_ms") => timer,
            _ => key,
        };
        self.key.as_deref().is_some_and(|pattern| is_instance(pattern, name))
    }
}

/// Returns whether `name` is `pattern` with a value for each placeholder. A value cannot contain a
/// slash.
fn is_instance(pattern: &str, name: &str) -> bool {
    if !pattern.contains('<') {
        return pattern == name;
    }
    let literals = Vec::from_iter(pattern.split(['<', '>']).step_by(2));
    pattern.matches('/').count() == name.matches('/').count() && matches(&literals.join("…"), name)
}

/// Returns the families in concatenated responses of `/metrics`, by name.
fn families(responses: &str) -> BTreeMap<&str, Family<'_>> {
    let mut families = BTreeMap::<&str, Family<'_>>::new();
    let mut current = "";
    for line in responses.lines() {
        if let ["#", "TYPE", name, kind] = Vec::from_iter(line.split(' '))[..] {
            families.entry(name).or_default().kind = kind;
            current = name;
        } else if let Some((_, labels)) = line.split_once('{') {
            let names = labels.split("\",").filter_map(|label| Some(label.split_once('=')?.0));
            // Every histogram has the label `le`, so the catalogs omit it.
            families.entry(current).or_default().labels.extend(names.filter(|name| *name != "le"));
        }
    }
    families
}

#[cfg(test)]
mod tests {
    use super::*;

    const CATALOG: &str = "m/sync_ms\ttimer\tboth\t-\t-\tFlushes.\n\
        mezzo_calls\tcounter\tprometheus\trole\tPer role\tCalls.\n\
        m/<role>/calls\tcounter\tsnapshot\t-\tPer role\tCalls.\n";
    const TIMER: &str =
        "# TYPE mezzo_m_sync_seconds histogram\nmezzo_m_sync_seconds_bucket{le=\"1\"} 0\n";

    /// Checks a scrape against `CATALOG`. The scrape has the catalog's timer, plus `families` in
    /// `/metrics` and `snapshot` in `/metrics/snapshot`.
    fn check(families: &str, snapshot: &str) -> Result<()> {
        let prometheus = format!("{TIMER}{families}");
        let snapshot = format!("{{\"m/sync_ms/count\":0}}{snapshot}");
        Catalog::parse(CATALOG).unwrap().check(&Scrape { prometheus, snapshot })
    }

    #[test]
    fn lists_metrics_of_both_daemons_without_a_cluster() {
        let table = |path| Catalog::read(path).unwrap().table();
        assert!(
            table(MASTER).contains("| `mezzo_allocator_quota_limit` |  | gauge | resource, role |")
        );
        assert!(table(AGENT).contains("| `mezzo_slave_checks_total` | `slave/checks` | counter |"));
    }

    #[test]
    fn accepts_conditional_metrics_whether_present_or_absent() {
        check("", "").unwrap();
        let calls = "# TYPE mezzo_calls counter\nmezzo_calls_total{role=\"a b\"} 1\n";
        check(calls, r#"{"m/web/calls":1}"#).unwrap();
    }

    #[test]
    fn rejects_undeclared_name_type_or_label() {
        for (families, snapshot) in [
            ("# TYPE mezzo_new gauge\nmezzo_new 1\n", ""),
            ("# TYPE mezzo_calls gauge\nmezzo_calls{role=\"a\"} 1\n", ""),
            ("# TYPE mezzo_calls counter\nmezzo_calls_total{role=\"a\",new=\"b\"} 1\n", ""),
            ("", r#"{"m/web/new/calls":1}"#),
        ] {
            let error = check(families, snapshot).unwrap_err();
            assert!(error.to_string().contains("is exported but not declared"), "{error}");
        }
    }

    #[test]
    fn rejects_declared_metric_that_is_not_exported() {
        let error = Catalog::parse(CATALOG).unwrap().check(&Scrape::default()).unwrap_err();
        assert!(error.to_string().contains("m/sync_ms is declared but not exported"), "{error}");
    }
}
