//! Runs the `counter` example and checks that all three nodes reach the same count.

use std::process::Command;

#[test]
fn the_example_counts_to_ten_at_every_node() {
    // Cargo builds examples along with the tests, unless specific targets are selected.
    let test_binary = std::env::current_exe().expect("known");
    let mut candidates = test_binary.ancestors().map(|parent| parent.join("examples/counter"));
    let program = candidates
        .find(|path| path.exists())
        .expect("the example is missing: build with `cargo test -p mezzo-replicated-log`");

    let output = Command::new(program).output().expect("starts");
    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8(output.stdout).expect("text");
    for id in 1..=3 {
        let node = format!("node {id}: ");
        let counts = stdout.lines().filter_map(|line| line.strip_prefix(node.as_str()));
        let expected = (1..=10).map(|count| count.to_string());
        assert_eq!(counts.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{stdout}");
    }
}
