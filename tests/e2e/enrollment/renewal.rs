//! The renewal of certificates.

use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use mezzo_enrollment::{Ca, Certified, Directory, Holder};
use mezzo_tests_harness::{JoinedCluster, Machine, WrongClock, eventually, retry};
use rcgen::KeyPair;

use super::{ADMIN, Curl, deploy, directory, metrics_urls, unix_time, wait_until_after};

/// Lifetime of the certificates. Daemons renew after a third of that time, so only a stall of 20 s
/// expires a certificate.
const LIFETIME_S: u64 = 30;

/// Returns the expiry in a daemon's metrics.
fn reported_expiry(user: &Machine, url: &str) -> Result<f64> {
    let client = Curl::with_certificate(user, Holder::User)?;
    eventually(url, || {
        // This command renews the user's certificate, which may have expired.
        user.run(&["masters"]).ok()?;
        let metrics = client.run(&[url]);
        let (_, rest) = metrics.split_once("\nmezzo_tls_certificate_expiry_timestamp_seconds ")?;
        rest.lines().next()?.parse().ok()
    })
}

/// Counts a daemon's renewals, without the renewal at its start.
fn renewals(machine: &Machine, holder: Holder) -> usize {
    machine.log().matches(&format!("renewed the certificate holder={holder:?}")).skip(1).count()
}

/// Checks that the cluster can still enter `task` and start another task, and that no task has
/// ended.
fn assert_cluster_works(user: &Machine, task: &str) -> Result<()> {
    eventually("the agent to reconnect", || user.run(&["exec", task, "true"]).ok())?;
    deploy(user, "later")?;
    eventually("the service scheduler", || user.run(&["service", "ls"]).ok())?;
    let tasks = eventually("the list of tasks", || user.rows(&["ps", "--all"]).ok())?;
    let states = Vec::from_iter(tasks.iter().map(|task| &task["state"]));
    assert_eq!(states, ["TASK_RUNNING"; 2], "{tasks:?}");
    Ok(())
}

#[test]
fn tasks_survive_three_renewals_and_change_of_leader() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--certificate-lifetime", &format!("{LIFETIME_S}s")])?;
    // The tokens of the agent and the user name only the first master.
    let agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", ADMIN)?;
    let task = deploy(&ann, "web")?;
    let second = cluster.add_master()?;
    let third = cluster.add_master()?;
    let first_expiry = unix_time() + LIFETIME_S;
    let mut masters = [cluster.first, second, third];

    let holders = [Holder::Master, Holder::Router, Holder::AppScheduler, Holder::ServiceScheduler];
    let daemons = masters.iter().flat_map(|master| holders.map(|holder| (master, holder)));
    wait_until_after(first_expiry)?;
    for (machine, holder) in daemons.chain([(&agent, Holder::Agent)]) {
        eventually("three renewals", || (renewals(machine, holder) >= 3).then_some(()))?;
    }
    for url in metrics_urls(&masters.each_ref(), &agent) {
        assert!(reported_expiry(&ann, &url)? > first_expiry as f64, "{url}");
    }

    let leader = eventually("a leader", || {
        ann.rows(&["masters"]).ok()?.into_iter().find(|row| row["state"] == "leading")
    })?;
    let leader = masters.iter_mut().find(|master| leader["address"] == master.master_address());
    leader.expect("the leader should be a known machine").kill();
    let before = renewals(&agent, Holder::Agent);
    assert_cluster_works(&ann, &task)?;
    eventually("the new leader to renew", || {
        (renewals(&agent, Holder::Agent) > before).then_some(())
    })
}

/// Replaces a certificate with an old certificate that expires now.
fn expire(ca: &Ca, directory: &Directory) -> Result<()> {
    let subject = directory.enrollment()?.subject;
    let path = directory.path().join("cert.pem");
    let key = KeyPair::from_pem(&fs::read_to_string(directory.path().join("key.pem"))?)?;
    let certified =
        Certified { principal: subject.holder.principal(&subject.name), hosts: subject.hosts };
    fs::write(&path, ca.sign(certified, &key, Duration::ZERO)?)?;
    Ok(File::open(path)?.set_modified(UNIX_EPOCH)?)
}

#[test]
fn cluster_returns_after_all_certificates_have_expired() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?;
    let mut agent = cluster.join(&token)?;
    let first = &mut cluster.first;
    let task = deploy(first, "web")?;
    first.stop()?;
    agent.kill();

    let ca = directory(first, Holder::Master)?.ca()?;
    for holder in [Holder::Master, Holder::AppScheduler, Holder::ServiceScheduler, Holder::Admin] {
        expire(&ca, &directory(first, holder)?)?;
    }
    expire(&ca, &directory(&agent, Holder::Agent)?)?;
    wait_until_after(unix_time())?;

    agent.launch(&["cluster", "join", &token])?;
    first.start(&["cluster", "init"])?;
    assert_cluster_works(first, &task)
}

#[test]
fn corrected_clock_repairs_all_certificates() -> Result<()> {
    let clock = WrongClock::new(3)?;
    let first = JoinedCluster::init_with(&["--agent"], &clock.environment())?.first;
    let task = deploy(&first, "web")?;

    clock.set(0)?;
    retry("the master", || first.run(&["agents"]))?;
    // Unlike rustls, curl also checks the validity of the CA.
    let client = Curl::with_certificate(&first, Holder::Admin)?;
    for url in metrics_urls(&[&first], &first) {
        client.wait_for("200", &url)?;
    }

    // The correction of a clock that was behind expires the certificates.
    clock.set(40 * 24)?;
    assert_cluster_works(&first, &task)
}
