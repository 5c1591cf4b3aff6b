//! Ports that are published on one address.

use std::process::Command;

use mezzo_tests_harness::{Options, http_get, output};

use super::{Fixture, assert_contains, assert_failed, succeeded, wait};

#[test]
fn port_53_is_published_on_one_address_beside_the_agents_dns() {
    succeeded(
        &output(Command::new("ip").args(["address", "add", "192.0.2.1", "dev", "lo"])).unwrap(),
    );
    let resources = Options::default().resources.replace("ports:[", "ports:[53-53,");
    let agent_flags = ["--ip=192.0.2.1", "--insecure"].map(String::from).into();
    let fixture =
        Fixture::start_with(Options { resources, agent_flags, ..Options::default() }, &[]);

    let server = "getent hosts leader.mesos >index.html; exec busybox httpd -f -p 53";
    let ports = "-p 192.0.2.1:53:53 -p 192.0.2.1:53:53/udp";
    fixture.cli(&format!("app create web {ports} --route web.localhost --wait -- {server}"));
    assert_contains(&http_get("192.0.2.1:53", "/").unwrap(), "leader.mesos");
    assert!(http_get("127.0.0.1:53", "/").is_err());
    wait("the router to use the address", || fixture.web_page());
    assert_contains(&fixture.cli("app show web"), "192.0.2.1:53:53/udp");
    assert_contains(&fixture.cli("ps"), "192.0.2.1:53->53/udp");

    // The stored strategy suits any number of instances.
    let definition = fixture.cli_json("app show web --definition");
    assert_eq!(definition["upgradeStrategy"]["minimumHealthCapacity"], 0.5);
    fixture.cli("app update web -e V=2 --min-healthy-time 0 --wait");

    fixture.cli("run -- getent hosts leader.mesos");
    assert_failed(&fixture.try_cli("run -p 192.0.2.2::80 -- true"), "does not have that address");
    fixture.cli("job create report -p 127.0.0.1::80 -- true");
    assert_contains(&fixture.cli("job show report"), "127.0.0.1::80/tcp");
}
