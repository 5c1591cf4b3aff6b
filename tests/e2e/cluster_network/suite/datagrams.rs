//! UDP to stable addresses.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use crate::cluster_network::client::Client;
use crate::cluster_network::testbed::{FAR, NEAR, Testbed};

const CLIENT: &str = include_str!("datagram_client.py");
/// Answers each datagram with `$PAGE`.
const SERVER: &str = "import os, socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(('', 8125))
while True: server.sendto(os.environb[b'PAGE'], server.recvfrom(1)[1])";
/// The servers, and the flags with which they declare their ports.
const APPS: [(&str, &str); 2] = [("declared", "-p 8125/udp"), ("undeclared", "")];

#[test]
fn udp_clients_that_resolve_once_follow_a_restarted_server() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let client = bed.client("shop", NEAR, "--network cluster")?;
        client.run(&format!("cat >client.py <<'END'\n{CLIENT}END"))?;
        for (name, ports) in APPS {
            let flags = format!("--network cluster -e PAGE=first {ports}");
            bed.create(name, FAR, &flags, &["/usr/bin/python3", "-c", SERVER])?;
            retry("the name", || client.resolve(&format!("{name}.shop.mezzo.internal")))?;
            client.run(&format!("/usr/bin/python3 client.py {name} >{name}.log 2>&1 &"))?;
        }
        wait_for_answers(&client, "first")?;

        // The next agent must find the sockets too.
        bed.agents[NEAR].kill();
        bed.agents[NEAR].start_again()?;
        bed.wait_until_ready()?;

        for (name, _) in APPS {
            bed.run(&format!(
                "app update {name} -e PAGE=second --min-capacity 0 --max-surge 0 --wait"
            ))?;
        }
        wait_for_answers(&client, "second")
    })
}

fn wait_for_answers(client: &Client, expected: &str) -> Result<()> {
    retry(&format!("the answer '{expected}' on all sockets"), || {
        let answers = client.run("cat *.log; grep . *connected")?;
        let count = answers.lines().filter(|line| line.ends_with(expected)).count();
        ensure!(count == 2 * APPS.len(), "the latest answers are:\n{answers}");
        Ok(())
    })
}
