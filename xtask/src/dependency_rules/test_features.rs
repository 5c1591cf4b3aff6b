//! Checks that a narrow [`scope`] enables the same features as the whole workspace, so
//! that the tests of one crate reuse the build of all tests.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::cargo::{self, Crate};
use crate::metadata::Metadata;
use crate::scope;

pub(super) fn violations(metadata: &Metadata) -> Result<Vec<String>> {
    let companions = scope::with_companions(metadata, []);
    let companions = Vec::from_iter(companions.iter().map(String::as_str));
    let narrow = cargo::tree(&companions, "normal,build")?;
    Ok(compare(&cargo::tree(&["--workspace"], "normal,build,dev")?, &narrow))
}

fn compare(whole: &BTreeSet<Crate>, narrow: &BTreeSet<Crate>) -> Vec<String> {
    let mut violations = Vec::new();
    for Crate { name, features } in whole.difference(narrow) {
        if narrow.iter().any(|other| other.name == *name) {
            violations
                .push(format!("tests/features/Cargo.toml must enable [{features}] in {name}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_feature_that_only_the_whole_workspace_enables() {
        let tokio = |features: &str| {
            BTreeSet::from([Crate { name: "tokio v1".into(), features: features.into() }])
        };
        assert_eq!(compare(&tokio("net"), &tokio("net")).len(), 0);
        assert_eq!(compare(&tokio("net"), &BTreeSet::new()).len(), 0);
        assert_eq!(compare(&tokio("net,test-util"), &tokio("net")).len(), 1);
    }
}
