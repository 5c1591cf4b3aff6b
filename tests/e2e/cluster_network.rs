//! The cluster network, on machines that `mezzo cluster` has set up. Client and server never share
//! a machine.
//!
//! - `testbed`: the machines and the servers
//! - `client`: a task that runs the test's scripts
//! - `spread_app`: the exception, an app that also has an instance beside its client
//! - `suite`: the suite `network`

mod client;
mod spread_app;
mod testbed;
mod suite {
    mod datagrams;
    mod forgery;
    mod names;
    mod peers;
    mod policy;
    mod programs;
    mod resolver;
    mod restore;
    mod segments;
    mod setup;
    mod tunnel;
}

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, retry};
use serde_json::Value;

use self::spread_app::SpreadApp;
use self::testbed::{ECHO_PORT, FAR, NEAR, Testbed, address_of};

/// Time after which a connection counts as dropped.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

#[test]
fn stable_address_and_policy_survive_updates_and_killed_daemons() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.serve("web", FAR, "-p 80")?;
        let in_image = format!("--image {}", bed.busybox);
        let client = bed.client("shop", NEAR, &in_image)?;
        let stranger = bed.client("other", NEAR, &in_image)?;
        client.wait_for_page("web", "first")?;
        let address = client.resolve("web.shop.mezzo.internal")?.concat();
        stranger.check_is_dropped(&address)?;
        bed.admit_all_roles()?;
        stranger.wait_for_page(&address, "first")?;
        check_is_private(&bed.laptop, &bed.task("web")?, ECHO_PORT)?;

        client.load(&address, || {
            bed.run("app update web -e PAGE=second --allow-from shop --wait")?;
            client.wait_for_page(&address, "second")
        })?;
        stranger.check_is_dropped(&address)?;

        let mut connection = client.connect_to_echo(&address)?;
        client.load(&address, || {
            for machine in bed.machines_mut() {
                machine.kill();
            }
            client.page(&address).context("no new connection without the daemons")?;
            connection.check().context("the connection ended with the daemons")?;
            stranger.check_is_dropped(&address)?;

            bed.agents[NEAR].launch_again()?;
            client.wait_for_page("web", "second").context("no name without a master")?;
            bed.cluster.first.start_again()?;
            bed.agents[FAR].start_again()?;
            bed.wait_until_ready()?;
            connection.check().context("the restart ended the connection")?;
            bed.run("app update web -e PAGE=third --wait")?;
            client.wait_for_page("web", "third")
        })
    })
}

#[test]
fn calls_avoid_lost_machine_without_leader() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let app = SpreadApp::deploy(bed)?;
        bed.cluster.first.kill();
        bed.agents[FAR].power_off()?;
        app.check_recovers_within(3)
    })
}

#[test]
fn connection_ends_when_machine_of_its_server_is_removed() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.serve("web", FAR, "")?;
        let in_image = format!("--image {}", bed.busybox);
        let client = bed.client("shop", NEAR, &in_image)?;
        client.wait_for_page("web", "first")?;
        let connection = client.connect_to_echo("web")?;

        bed.agents[FAR].power_off()?;
        bed.operate(&format!("mark-agent-gone {}", bed.agents[FAR].ip()))?;
        connection.check_has_ended()
    })
}

#[test]
fn unfiltered_packets_take_fast_path_and_count_once_on_both_paths() -> Result<()> {
    const METER: &str =
        "table ip tally { chain c { type filter hook forward priority 0; udp dport 9 counter; }; }";
    const SEND: &str = "import socket, sys; socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(972), (sys.argv[1], 9))";

    Testbed::with_two_agents(|bed| {
        bed.admit_all_roles()?;
        bed.serve("web", FAR, "")?;
        let address = address_of(&bed.task("web")?)?;
        bed.agents[NEAR].host().shell(&format!("nft '{METER}'"))?;

        for (flags, forwarded) in [("", 0), ("--allow-from shop", 1)] {
            let client = bed.client("shop", NEAR, &format!("--network cluster {flags}"))?;
            client.wait_for_page(&address.to_string(), "first")?;
            client.run(&format!("/usr/bin/python3 -c '{SEND}' {address}"))?;

            let meter = bed.agents[NEAR].host().shell("nft list table ip tally")?;
            ensure!(meter.contains(&format!("packets {forwarded} ")), "with '{flags}': {meter}");
            retry("the count of the datagram", || {
                let task = format!("{}.shop", client.name);
                let rows = bed.laptop.rows(&["stats", &task, "--interval=10ms"])?;
                ensure!(rows.iter().any(|row| row["net_ipv4_udp_out_bytes"] == 1000), "{rows:#?}");
                Ok(())
            })?;
        }
        Ok(())
    })
}

/// Fails if `outsider` can connect to this `port` of a `task` of `mezzo ps`, even with a route
/// through its machine.
pub(crate) fn check_is_private(outsider: &Machine, task: &Value, port: u16) -> Result<()> {
    let address = address_of(task)?;
    let agent = task["agent"].as_str().context("the task has no agent")?.parse()?;
    outsider.host().shell(&format!("ip route replace {address} via {agent}"))?;
    for ip in [address, agent] {
        let target = SocketAddr::from((ip, port));
        let outcome = outsider.host().run(|| TcpStream::connect_timeout(&target, DROP_TIMEOUT));
        ensure!(outcome.is_err(), "a machine outside the cluster has connected to {target}");
    }
    Ok(())
}
