//! The agents' DNS, as `dig` and the C library see it.

use std::net::UdpSocket;
use std::process::Command;
use std::time::{Duration, Instant};

use mezzo_sdk::state::Name;
use mezzo_sdk::v1::{FrameworkInfo, TaskState};
use mezzo_sdk::{Framework, Master, Port, Scheduler, Task};
use mezzo_tests_harness::{Cluster, Options, output};
use nix::sys::signal::Signal;

use crate::framework::{Probe, task};
use crate::images::succeeded;

/// Runs `dig` against the first or second agent of the machine. Returns the sorted answers, or
/// `None` without a response.
fn dig(agent: u8, arguments: &str) -> Option<String> {
    let mut dig = Command::new("dig");
    dig.args(["+short", "+tries=1", &format!("@127.0.53.{agent}")]).args(arguments.split(' '));
    let output = output(&mut dig).expect("dig should run");

    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = Vec::from_iter(text.lines());
    lines.sort_unstable();
    output.status.success().then(|| lines.join(", "))
}

#[track_caller]
fn wait_for(cluster: &mut Cluster, agent: u8, query: &str, expected: &str) {
    let result = cluster.wait(query, |_| dig(agent, query).filter(|answer| answer == expected));
    assert!(result.is_ok(), "{query}: expected '{expected}', found {:?}", dig(agent, query));
}

fn start(agent_flags: &[&str]) -> Cluster {
    let agent_flags = agent_flags.iter().map(|flag| (*flag).to_owned()).collect();
    Cluster::start(Options { agent_flags, ..Options::default() }).expect("the cluster should start")
}

fn web(id: &str) -> Task {
    Task::command(id, "Web").cpus(0.1).mem(32.0).shell("sleep 1000")
}

async fn publish(cluster: &Cluster, probe: &Probe, names: Vec<Name>, removed: Vec<String>) {
    let namespace = Master::connect(cluster.address()).await.unwrap().namespace("probe");
    namespace
        .publish(probe.calls.framework_id(), names, removed)
        .await
        .expect("the names should be published");
}

fn name(name: &str, tasks: &[&str], addresses: &[&str]) -> Name {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    Name {
        name: name.to_owned(),
        task_ids: owned(tasks),
        addresses: owned(addresses),
        ..Name::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_follow_tasks_and_published_names_hide_them() {
    const SERVICE: &str = "SRV _web._tcp.probe.mesos";
    let record = |port: &str| format!("0 1 {port} ip-127-0-0-1.mesos.");
    let mut cluster = start(&[]);
    let mut probe = Probe::connect(&cluster).await;
    for id in ["first", "second"] {
        probe.launch(web(id).ports(1));
        probe.until_running(id).await;
    }

    let both = [record("31000"), record("31001")].join(", ");
    for (query, expected) in [
        ("web.probe.mesos", "127.0.0.1"),
        ("+tcp leader.mesos", "127.0.0.1"),
        ("master.mesos", "127.0.0.1"),
        ("SRV _leader._tcp.mesos", &record(cluster.address().rsplit(':').next().unwrap())),
        (SERVICE, &both),
    ] {
        wait_for(&mut cluster, 1, query, expected);
    }

    let names = vec![name("web", &["second"], &[]), name("", &[], &["fd00::7"])];
    publish(&cluster, &probe, names, Vec::new()).await;
    wait_for(&mut cluster, 1, SERVICE, &record("31001"));
    wait_for(&mut cluster, 1, "AAAA probe.mesos", "fd00::7");

    succeeded(&cluster.mezzo(&["kill", "second"]).unwrap());
    probe.until_ended("second").await;
    wait_for(&mut cluster, 1, SERVICE, "");

    publish(&cluster, &probe, Vec::new(), vec!["web".to_owned()]).await;
    wait_for(&mut cluster, 1, SERVICE, &record("31000"));

    probe.calls.teardown().await.unwrap();
    wait_for(&mut cluster, 1, "AAAA probe.mesos", "");
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_on_host_and_bridge_resolve_tasks_and_other_names() {
    let resolv_conf = std::fs::read("/etc/resolv.conf").ok();
    let mut cluster = start(&["--dns-resolvers=127.0.0.1:31000", "--bridge-subnet=10.88.0.0/24"]);
    let mut probe = Probe::connect(&cluster).await;
    let resolver = "/usr/sbin/dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --port=31000 \
                    --local=/test/ --host-record=outside.test,192.0.2.9";
    probe.launch(task("resolver").ports(1).user("nobody").shell(resolver));
    probe.launch(web("web").publish(Port::tcp(80).on_host(31005)));
    probe.until_running("web").await;
    wait_for(&mut cluster, 1, "+tcp outside.test", "192.0.2.9");
    wait_for(&mut cluster, 1, "SRV _web._tcp.probe.mesos", "0 1 31005 ip-127-0-0-1.mesos.");

    let script = "getent hosts web.probe.mesos | grep ^10.88.0. && getent hosts outside.test | grep ^192.0.2.9";
    for client in [task("host"), task("bridged").network("bridge")] {
        let status = probe.run(client.shell(script)).await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
    }
    assert_eq!(std::fs::read("/etc/resolv.conf").ok(), resolv_conf);
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_answers_outlast_the_master_and_its_uninformed_successor() {
    let mut cluster = start(&[]);
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(web("web"));
    probe.until_running("web").await;
    publish(&cluster, &probe, vec![name("db", &[], &["192.0.2.1"])], Vec::new()).await;
    let mut second = Cluster::prepare(Options::default()).unwrap();
    second.set_master(cluster.address());
    second.start_agent_alone().expect("a second agent should start on the machine");
    wait_for(&mut second, 2, "web.probe.mesos", "127.0.0.1");

    cluster.kill_agent().unwrap();
    cluster.kill_master().unwrap();
    // Answers are fresh for a second.
    let outage = Instant::now();
    let is_stale = |_: &Cluster| {
        let is_stale = outage.elapsed() > Duration::from_secs(1);
        assert_eq!(dig(2, "web.probe.mesos").unwrap(), "127.0.0.1");
        is_stale.then_some(())
    };
    second.wait("the answer to become stale", is_stale).unwrap();

    // The added address proves that the new master has answered, although the task's agent has not
    // reported to it.
    cluster.start_master().unwrap();
    wait_for(&mut second, 2, "db.probe.mesos", "192.0.2.1");
    publish(&cluster, &probe, vec![name("web", &["web"], &["192.0.2.2"])], Vec::new()).await;
    wait_for(&mut second, 2, "web.probe.mesos", "127.0.0.1, 192.0.2.2");

    // The second agent keeps its address, although the first address is free.
    second.end_agent(Signal::SIGKILL).unwrap();
    second.start_agent_alone().unwrap();
    wait_for(&mut second, 2, "db.probe.mesos", "192.0.2.1");
    cluster.start_agent_alone().unwrap();
    wait_for(&mut second, 2, "web.probe.mesos", "127.0.0.1, 192.0.2.2");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_principal_cannot_take_a_domain_even_after_a_master_restart() {
    let mut cluster = start(&[]);
    let mut frameworks = Vec::new();
    // The rival's principal sorts first.
    for principal in ["zoe", "ann"] {
        let framework = Framework::new("shop", "root").failover_timeout(Duration::from_secs(600));
        let info = FrameworkInfo { principal: Some(principal.to_owned()), ..framework.into() };
        frameworks.push(Scheduler::connect(cluster.address(), info).await.unwrap());
    }

    let [owner, rival] = [0, 1].map(|index| frameworks[index].0.framework_id());
    let publish_both = async |cluster: &mut Cluster, address: &str| {
        let namespace = Master::connect(cluster.address()).await.unwrap().namespace("shop");
        namespace.publish(owner, vec![name("db", &[], &[address])], Vec::new()).await.unwrap();
        let forged = vec![name("db", &[], &["192.0.2.66"])];
        let error = namespace.publish(rival, forged, Vec::new()).await.unwrap_err();
        assert!(format!("{error:?}").contains("belongs to another principal"), "{error:?}");
        wait_for(cluster, 1, "db.shop.mesos", address);
    };
    publish_both(&mut cluster, "192.0.2.1").await;

    cluster.kill_master().unwrap();
    cluster.start_master().unwrap();
    wait_for(&mut cluster, 1, "leader.mesos", "127.0.0.1");
    publish_both(&mut cluster, "192.0.2.2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bound_domain_is_only_for_its_principal() {
    let master_flags = vec!["--dns-owners=services=ann".to_owned()];
    let cluster = Cluster::start(Options { master_flags, ..Options::default() }).unwrap();
    for (zone, is_owner) in [("marathon", false), ("services", true)] {
        let info = FrameworkInfo {
            principal: Some("ann".to_owned()),
            ..Framework::new(zone, "root").into()
        };
        let (calls, _events) = Scheduler::connect(cluster.address(), info).await.unwrap();

        let namespace = Master::connect(cluster.address()).await.unwrap().namespace(zone);
        let names = vec![name("db", &[], &["192.0.2.1"])];
        let published = namespace.publish(calls.framework_id(), names, Vec::new()).await;
        assert_eq!(published.is_ok(), is_owner, "{zone}: {published:?}");
    }
}

#[test]
fn agent_on_all_addresses_is_no_open_resolver() {
    succeeded(
        &output(Command::new("ip").args(["address", "add", "192.0.2.1", "dev", "lo"])).unwrap(),
    );
    let mut cluster = start(&["--ip=0.0.0.0", "--insecure"]);
    wait_for(&mut cluster, 1, "leader.mesos", "127.0.0.1");
    UdpSocket::bind("192.0.2.1:53").expect("the agent should not listen on this address");
    for transport in ["+notcp", "+tcp"] {
        assert_eq!(dig(1, &format!("-b 192.0.2.1 +time=1 {transport} leader.mesos")), None);
    }
}

#[test]
fn agent_runs_tasks_while_port_53_is_taken_or_dns_is_off() {
    let other_server = UdpSocket::bind("0.0.0.0:53").unwrap();
    let mut cluster = start(&[]);
    assert!(cluster.logs().contains("could not listen on port 53"), "{}", cluster.logs());
    for network in ["--network=host", "--network=bridge"] {
        succeeded(&cluster.mezzo(&["run", network, "--", "true"]).unwrap());
    }

    drop(other_server);
    cluster.kill_agent().unwrap();
    cluster.set_agent_flags(&["--no-dns", "--bridge-subnet=10.88.0.0/24"]);
    cluster.start_agent().unwrap();
    UdpSocket::bind("0.0.0.0:53").expect("the agent should leave port 53 alone");
    let file =
        succeeded(&cluster.mezzo(&["run", "-p", "80", "--", "cat", "/etc/resolv.conf"]).unwrap());
    assert!(!file.contains("10.88.0.1") && !file.contains(" 127."), "{file}");
}
