//! Authentication, forged senders and malformed messages.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Daemon, Options, output};

use super::peer::{Peer, field};
use super::scheduler::Scheduler;
use super::until_logged;
use crate::security::access::{Certificates, Keys};

const CALL: &str = "/master/mesos.scheduler.Call";
const SENDER: &str = "driver@127.0.0.1:1";
const HMAC_MD5: &str =
    "import hmac, sys; print(hmac.digest(*map(str.encode, sys.argv[1:]), 'md5').hex(), end='')";

fn start_master(master_flags: Vec<String>) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Options { master_flags, ..Options::default() })?;
    cluster.start_master()?;
    Ok(cluster)
}

fn stdout(program: &str, arguments: &[&str]) -> Result<String> {
    Ok(String::from_utf8(output(Command::new(program).args(arguments))?.stdout)?)
}

/// Posts garbage from 127.0.0.2. Returns the response's body, followed by its status.
fn post(address: &str, path: &str, sender: &str) -> Result<String> {
    let url = format!("http://{address}{path}");
    let sender = format!("libprocess/{sender}");
    stdout(
        "curl",
        &["-s", "-w%{http_code}", "--interface", "127.0.0.2", "-A", &sender, "-d", "garbage", &url],
    )
}

fn authenticate(cluster: &Cluster, principal: &str, secret: &str) -> Result<Scheduler> {
    let mut scheduler = Scheduler::connect(cluster, "")?;
    let peer = &mut scheduler.peer;
    peer.send("internal.AuthenticateMessage", &[field(1, &*peer.upid)])?;
    let mechanism = peer.receive("AuthenticationMechanisms")?.text(1)?;
    peer.send("internal.AuthenticationStartMessage", &[field(1, mechanism)])?;
    let challenge = peer.receive("AuthenticationStep")?.text(1)?;
    let digest = stdout("python3", &["-c", HMAC_MD5, secret, &challenge])?;
    peer.send("internal.AuthenticationStepMessage", &[field(1, format!("{principal} {digest}"))])?;
    Ok(scheduler)
}

#[test]
fn master_talks_only_to_address_of_subscriber() -> Result<()> {
    let cluster = start_master(Vec::new())?;
    let mut scheduler = Scheduler::connect(&cluster, "")?;
    // The peer listens only on its source address, 127.0.0.1.
    scheduler.peer.upid = scheduler.peer.upid.replace("127.0.0.1", "127.0.0.2");
    let scheduler = scheduler.register()?;
    let response = post(cluster.address(), CALL, &scheduler.peer.upid)?;
    assert!(response.starts_with("127.0.0.2 is not") && response.ends_with("403"), "{response}");
    Ok(())
}

#[test]
fn daemons_refuse_and_log_malformed_messages() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    for (daemon, path, sender, status, reason) in [
        (Daemon::Master, CALL, SENDER, "400", "invalid protobuf"),
        (Daemon::Master, CALL, "a/b@127.0.0.1:1", "400", "invalid UPID"),
        (Daemon::Master, "/api/v1", SENDER, "404", "unknown receiver"),
        (Daemon::Master, "/master/api/v1", SENDER, "202", "unknown message"),
        (
            Daemon::Agent,
            "/slave%281%29/mesos.internal.StatusUpdateMessage",
            SENDER,
            "400",
            "invalid protobuf",
        ),
    ] {
        let address =
            if daemon == Daemon::Master { cluster.address() } else { cluster.agent_address() };
        let response = post(address, path, sender)?;
        assert!(response.ends_with(status), "{path}: {response}");
        until_logged(&mut cluster, daemon, reason)?;
    }
    Ok(())
}

#[test]
fn authentication_turns_v0_off() -> Result<()> {
    let keys = Keys::new();
    let mut cluster = start_master(vec![keys.flag("credentials", "known")])?;
    cluster.set_agent_flags(&[
        &keys.flag("http-credentials", "known"),
        &keys.flag("credential", "agent"),
    ]);
    cluster.start_agent_alone()?;

    for address in [cluster.address(), cluster.agent_address()] {
        let response = post(address, CALL, SENDER)?;
        assert!(response.contains("--allow-v0") && response.ends_with("403"), "{response}");
    }
    Ok(())
}

#[test]
fn master_limits_rate_of_parallel_guesses() -> Result<()> {
    let keys = Keys::new();
    let cluster = start_master(vec![keys.flag("credentials", "known"), "--allow-v0".to_owned()])?;

    let start = Instant::now();
    let mut peers = Vec::new();
    for _ in 0..11 {
        let mut peer = Peer::connect("master", cluster.address())?;
        peer.send("internal.AuthenticateMessage", &[field(1, &*peer.upid)])?;
        peer.send("internal.AuthenticationStepMessage", &[field(1, "bob guess")])?;
        peers.push(peer);
    }

    for peer in &mut peers {
        peer.receive("AuthenticationFailed")?;
    }
    assert!(start.elapsed() >= Duration::from_secs(1));
    Ok(())
}

#[test]
fn secured_master_requires_cram_md5_and_hides_upid() -> Result<()> {
    let keys = Keys::new();
    let certificates = Certificates::new();
    let acls = r#"--acls={"permissive": true, "administrators": {"values": ["ops"]}}"#;
    let flags = [keys.flag("credentials", "known"), acls.to_owned(), "--allow-v0".to_owned()];
    let mut cluster = start_master([flags, certificates.flags_for("master")].concat())?;

    for (principal, secret, reason) in [
        ("bob", "guess", "failed for principal 'bob'"),
        ("unknown", "", "failed for principal 'unknown'"),
        ("ops", "open sesame", "hashed secret of principal 'ops'"),
    ] {
        let mut scheduler = authenticate(&cluster, principal, secret)?;
        scheduler.assert_error("CRAM-MD5 needs the plain secret")?;
        scheduler.peer.receive("AuthenticationFailed")?;
        scheduler.subscribe(false)?;
        scheduler.assert_error("not authenticated")?;
        until_logged(&mut cluster, Daemon::Master, reason)?;
    }

    let mut scheduler = authenticate(&cluster, "bob", "hunter2")?;
    scheduler.peer.receive("AuthenticationCompleted")?;
    let scheduler = scheduler.register()?;

    let state = |scheme: &str, user| {
        let url = format!("{scheme}://{}/state", cluster.address());
        stdout("curl", &["-s", "--cacert", &certificates.path("ca.pem"), "-u", user, &url])
    };
    assert!(state("https", "ops:open sesame")?.contains(&scheduler.peer.upid));
    let as_user = state("https", "bob:hunter2")?;
    assert!(
        as_user.contains(r#""principal":"bob""#) && !as_user.contains(&scheduler.peer.upid),
        "{as_user}"
    );
    assert!(state("http", "bob:hunter2")?.starts_with("this port is encrypted"));
    Ok(())
}
