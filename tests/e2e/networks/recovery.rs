//! Networks across crashes of the agent, and beside other users of the machine.

use super::{Fixture, on_host, page};

#[test]
fn addresses_and_mappings_survive_the_agent_and_the_launcher() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(&["--ports-policy=enforce"]);
    let address = fixture.serve("old", &["-p", "31080:80"]);
    let before = fixture.row("old");

    fixture.cluster.kill_agent()?;
    assert!(fixture.cluster.kill_launcher()?);
    assert_eq!(page("127.0.0.1:31080"), "old");

    fixture.cluster.start_agent()?;
    assert_ne!(fixture.serve("new", &["-p", "31081:80"]), address);
    assert_eq!([page("127.0.0.1:31080"), page("127.0.0.1:31081")], ["old", "new"]);

    for name in ["old", "new"] {
        fixture.mezzo(&["kill", name]);
    }
    // The restarted agent has written the terminal status.
    let after = fixture.row("old");
    assert_eq!(after["state"], "TASK_KILLED");
    for field in ["addresses", "port_mappings"] {
        assert_eq!(after[field], before[field]);
    }

    fixture.wait_until_clean();
    assert!(!on_host("nft list ruleset").contains("31080"));
    Ok(())
}

#[test]
fn releases_the_network_of_a_task_that_ended_while_the_agent_was_down() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(&["--bridge-subnet=10.88.0.0/30"]);
    fixture.serve("old", &["-p", "31080:80"]);
    fixture.cluster.kill_host()?;
    fixture.cluster.start_agent()?;
    fixture.serve("new", &["-p", "31080:80"]);
    assert_eq!(page("127.0.0.1:31080"), "new");
    Ok(())
}

#[test]
fn two_agents_share_a_machine() {
    let first = Fixture::start(&[]);
    let second = Fixture::start(&[]);
    assert_ne!(first.serve("a", &["-p", "31080:80"]), second.serve("b", &["-p", "31081:80"]));
    second.assert_refused(&["-p", "31080:80"], "31080");
    assert_eq!([page("127.0.0.1:31080"), page("127.0.0.1:31081")], ["a", "b"]);
}
