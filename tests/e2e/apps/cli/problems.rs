//! An agent whose bridge network breaks while it runs.

use super::{Fixture, assert_contains, assert_failed, wait};
use crate::networks::on_host;

const BROKEN: &str = "the network 'bridge' is broken";

#[test]
fn broken_network_shows_in_status_and_gets_no_new_instance() {
    let fixture = Fixture::start();
    let server = "-- exec busybox httpd -f -p 80";
    fixture.cli(&format!("app create old -p 31000:80 --health-tcp 80 --wait {server}"));
    let old = fixture.task_ids("/old");

    on_host("echo 0 >/proc/sys/net/ipv4/ip_forward");
    let warning = || Some(fixture.cli("status")).filter(|report| report.contains(BROKEN));
    assert_contains(&wait("the warning", warning), "net.ipv4.ip_forward");
    assert_contains(&fixture.cli("agents"), BROKEN);

    fixture.cli(&format!("app create new -p 80 {server}"));
    wait("the explanation", || fixture.cli("app explain new").contains(BROKEN).then_some(()));
    for flags in ["", " --gang"] {
        let waiting = fixture.try_cli(&format!("run -p 80 --timeout 1s{flags} -- true"));
        assert_failed(&waiting, "--timeout has expired");
    }
    fixture.cli("run -- true");
    fixture.cli("run --network bridge --patience 1s -- true");
    assert!(fixture.task_ids("/new").is_empty());

    on_host("echo 1 >/proc/sys/net/ipv4/ip_forward");
    fixture.cli("run -p 80 -- true");
    fixture.wait_until_deployed();
    assert_eq!(warning(), None);
    assert_eq!((fixture.task_ids("/old"), fixture.task_ids("/new").len()), (old, 1));
}
