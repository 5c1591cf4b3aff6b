//! Checks that a release has no test-only features, and that the benchmarks enable no further
//! features in its crates. `cargo xtask bench --release` then measures the programs that
//! `cargo xtask dist` packages, and both share one build.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::bench::{BENCHES, PROGRAMS};
use crate::cargo::{self, Crate};

/// Features of Mezzo's crates that only tests may enable.
const TEST_ONLY: [&str; 4] = ["armed", "deliberate-bugs", "simulated", "simulation"];

pub(super) fn violations() -> Result<Vec<String>> {
    let mut benchmarks = vec!["--package", BENCHES];
    for program in PROGRAMS {
        benchmarks.extend(["--package", program]);
    }
    Ok(compare(&cargo::tree(&[], "no-dev")?, &cargo::tree(&benchmarks, "no-dev")?))
}

fn compare(released: &BTreeSet<Crate>, measured: &BTreeSet<Crate>) -> Vec<String> {
    let mut violations = Vec::new();
    for Crate { name, features } in released {
        for feature in features.split(',') {
            if name.starts_with("mezzo") && TEST_ONLY.contains(&feature) {
                violations.push(format!("a release must not enable `{feature}` in {name}"));
            }
        }
    }

    for Crate { name, features } in released.difference(measured) {
        violations
            .push(format!("the benchmarks must build {name} as a release does, with [{features}]"));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_test_only_and_differing_features() {
        let store = |features: &str| {
            BTreeSet::from([Crate { name: "mezzo-store v1".into(), features: features.into() }])
        };
        assert_eq!(compare(&store("a"), &store("a")).len(), 0);
        assert_eq!(compare(&store("a"), &store("a,b")).len(), 1);
        assert_eq!(compare(&store("a,simulated"), &store("a,simulated")).len(), 1);
    }
}
