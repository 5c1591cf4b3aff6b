//! The bridge network beside Debian's firewalls.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use anyhow::Result;

use super::{Fixture, on_host, page, wait};

/// Enables ufw with its default rules, without a change to the machine's files.
const ENABLE_UFW: &str = "unshare --mount sh -ec '
    mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /etc/ufw; mkdir /etc/ufw/applications.d
    cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw; ufw --force enable'";

#[test]
fn saved_firewall_loads_at_boot_and_brings_back_no_mapping() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let saved = file.path().display();
    on_host("sysctl net.ipv4.ip_forward=0; ip link add wg0 type bridge; nft add table inet wall");
    let mut fixture = Fixture::start(&[]);
    fixture.serve("bridged", &["-p", "31000:80"]);
    on_host(&format!("nft list ruleset >{saved}"));

    fixture.cluster.kill_host()?;
    on_host(&format!(
        "ip link delete wg0; ip link delete mezzo0; nft flush ruleset; nft -f {saved}"
    ));
    fixture.cluster.start_agent()?;
    // Until then, the new task would get another port.
    wait("the end of the old task", || {
        (fixture.row("bridged")["state"] != "TASK_RUNNING").then_some(())
    });
    let server = "printf host >index.html; exec busybox httpd -f -p 31000";
    fixture.shell(&["-d", "--ports=1"], server);
    assert_eq!(page("127.0.0.1:31000"), "host");
    on_host("nft list table inet wall");
    Ok(())
}

#[test]
fn busy_connection_survives_flush_of_ruleset() -> Result<()> {
    let fixture = Fixture::start(&[]);
    fixture.shell(&["-d", "-p", "31000:80"], "exec busybox nc -l -p 80 -e cat");
    let mut stream = wait("the server", || TcpStream::connect("127.0.0.1:31000").ok());

    let reloads = thread::spawn(|| {
        for _ in 0..3 {
            on_host("nft flush ruleset");
            wait("the restored table", || {
                on_host("nft list tables")
                    .lines()
                    .any(|line| line == "table inet mezzo0")
                    .then_some(())
            });
        }
    });

    while !reloads.is_finished() {
        stream.write_all(&[0])?;
        stream.read_exact(&mut [0])?;
    }
    assert!(reloads.join().is_ok());
    Ok(())
}

#[test]
fn dns_works_under_defaults_of_ufw_and_after_restart() -> Result<()> {
    on_host(ENABLE_UFW);
    let mut fixture = Fixture::start(&[]);
    fixture.shell(&["-d", "--name=client", "--network=bridge"], "exec sleep 1000");
    let lookup = ["exec", "client", "--", "getent", "hosts", "leader.mesos"];
    fixture.mezzo(&lookup);

    fixture.cluster.kill_agent()?;
    fixture.cluster.start_agent()?;
    fixture.mezzo(&lookup);
    wait("the remedy for forwarded packets", || {
        let status = fixture.cluster.mezzo(&["status"]).ok()?;
        String::from_utf8_lossy(&status.stdout).contains("ufw route allow").then_some(())
    });
    Ok(())
}
