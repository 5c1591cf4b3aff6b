//! The crash test of CI. `cargo xtask test --suite kills` runs ten times as many kills.

use std::process::Command;

fn assert_passes(arguments: &[&str]) {
    let status = Command::new(env!("CARGO_BIN_EXE_mezzo-kills")).args(arguments).status();
    assert!(status.expect("the crash test should start").success(), "see the output above");
}

#[test]
fn cluster_survives_kills_of_fixed_seed() {
    assert_passes(&["--kills", "60", "--seed", "1"]);
}

#[test]
fn cluster_survives_kills_of_random_seed() {
    assert_passes(&["--kills", "40"]);
}
