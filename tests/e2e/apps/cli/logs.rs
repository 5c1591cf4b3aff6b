//! `mezzo app logs`.

use std::fs;
use std::io::{BufRead, BufReader};

use anyhow::{Context, Result};
use mezzo_tests_harness::Options;

use super::assert_contains;
use crate::apps::{Fixture, wait};
use crate::images::{assert_failed, succeeded};

/// Prints each word that the test writes to the pipe `in`. The pause separates the times.
const ECHO: &str = "mkfifo in; exec 3<>in; while read word <&3; do sleep 0.01; echo $word; done";

fn words(log: &str) -> Vec<&str> {
    log.lines().filter_map(|line| line.rsplit(' ').next()).collect()
}

#[test]
fn merges_and_searches_ended_running_and_later_instances() -> Result<()> {
    // Only the agent will remember both ended tasks.
    let master_flags = vec!["--max-completed-tasks-per-framework=1".to_owned()];
    let mut fixture = Fixture::start_with(Options { master_flags, ..Options::default() }, &[]);
    fixture.cli(&format!("app create web --instances 2 --health-cmd uname --wait -- {ECHO}"));
    let sandboxes = fixture.cluster.sandboxes();
    assert!(!sandboxes[0].join(".log-times").exists());

    // The times do not depend on the agent.
    fixture.cluster.kill_agent()?;
    for (sandbox, word) in sandboxes.iter().cycle().zip(["a\n", "Error1\n", "Error2\n", "b\n"]) {
        wait("the pipe", || sandbox.join("in").exists().then_some(()));
        fs::write(sandbox.join("in"), word)?;
        let output = || fs::read_to_string(sandbox.join("stdout"));
        wait("the output", || output().ok()?.ends_with(word).then_some(()));
    }
    assert_eq!(fs::read_to_string(sandboxes[0].join("stdout"))?, "a\nError2\n");
    assert_failed(&fixture.try_cli("app logs web"), "any output on agent");
    fixture.cluster.start_agent()?;

    let timed = fixture.cli("app logs web --timestamps");
    assert_eq!(words(&timed), ["a", "Error1", "Error2", "b"]);
    assert_eq!(fixture.cli("app logs web --stderr"), "");
    assert_contains(&fixture.cli("app logs web --checks"), "Linux");

    let follow = ["app", "logs", "web", "--follow", "--tail=1", "--grep=^Error"];
    let mut follower = fixture.cluster.mezzo_in_background(&follow)?;
    let mut lines = BufReader::new(follower.stdout.take().context("no pipe")?).lines();
    assert_contains(&lines.next().context("no line")??, "| Error2");
    fixture.cli("app update web --instances 1 --wait -- echo c; echo Error3; exec sleep 1000");
    assert_contains(&lines.next().context("no line")??, "| Error3");
    follower.kill()?;
    follower.wait()?;

    let third = timed.lines().nth(2).and_then(|line| line.split(' ').next()).context("no time")?;
    let recent = fixture.cli(&format!("app logs web --since {third}"));
    assert_eq!(words(&recent), ["Error2", "b", "c", "Error3"]);
    assert_eq!(words(&fixture.cli("logs web --grep Error")), ["Error1", "Error2", "Error3"]);
    assert_eq!(words(&fixture.cli("app logs web --since 1h --tail 3")), ["b", "c", "Error3"]);
    assert_failed(&fixture.try_cli("app logs web --grep ("), "not a valid regular expression");

    fixture.cli("app rm web");
    // A task of 0.2 has no such file.
    fs::remove_file(sandboxes[0].join(".log-times"))?;
    let untimed = fixture.try_cli("app logs web --timestamps --grep ^a");
    assert!(untimed.stdout.starts_with(b"- /web."));
    assert_contains(&String::from_utf8(untimed.stderr)?, "has no times");
    Ok(())
}

#[test]
fn removed_agent_leaves_the_output_of_the_other_agents() {
    let fixture = Fixture::start();
    let agents = || fixture.cli_json("agents").as_array().cloned().unwrap_or_default();
    let staying = agents()[0]["agent_id"].as_str().expect("an id").to_owned();
    fixture.cli("app create web --wait -- exec sleep 1000");
    let fail = |word: &str| {
        let update = fixture.try_cli(&format!("app update web --wait -- echo {word}; exit 3"));
        assert_failed(&update, "rolled back");
    };
    fail("first");

    let _second = fixture.add_agent(&[]);
    let retired = wait("the second agent", || {
        agents()
            .iter()
            .filter_map(|it| it["agent_id"].as_str())
            .find(|id| *id != staying)
            .map(String::from)
    });
    fixture.cli(&format!("deactivate {staying}"));
    fail("second");
    assert_eq!(fixture.cli("app logs web --failed"), "second");
    fixture.cli(&format!("mark-agent-gone {retired} --force"));

    for line in ["app logs web --failed", "app logs web --all"] {
        let output = fixture.try_cli(line);
        assert_eq!(words(&succeeded(&output)).last(), Some(&"first"));
        assert_contains(&String::from_utf8_lossy(&output.stderr), "is gone");
    }
}
