//! The outage test of CI. `cargo xtask test --suite outages` runs ten rounds.

use std::process::Command;

#[test]
fn masters_survive_each_kind_of_outage() {
    let status = Command::new(env!("CARGO_BIN_EXE_mezzo-outages")).args(["--count", "17"]).status();
    assert!(status.expect("the outage test should start").success(), "see the output above");
}
