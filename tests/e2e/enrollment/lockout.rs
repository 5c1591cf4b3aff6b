//! Removed users and machines.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, bail};
use mezzo_enrollment::{Checks, Holder};
use mezzo_proto::v1::AgentId;
use mezzo_proto::v1::master::IssueAgentTokenRequest;
use mezzo_proto::v1::master::operator_client::OperatorClient;
use mezzo_sdk::{Identity, ServerKind};
use mezzo_tests_harness::{JoinedCluster, Machine, end_of, eventually, retry};
use serde_json::Value;

use super::{ADMIN, Curl, assert_contains, block_on, deploy, directory, metrics_urls, url};

pub(super) const REMOVED: &str = "was removed from the cluster";

/// Returns a child whose first line of output contains `expected`.
pub(super) fn started(mut child: Child, expected: &str) -> Result<Child> {
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().context("no stdout")?).read_line(&mut line)?;
    if !line.contains(expected) {
        child.kill()?;
        child.wait()?;
        bail!("expected '{expected}' in: {line}");
    }
    Ok(child)
}

/// Repeats a request until the first line of its response contains `expected`.
fn open_stream(client: &Curl, arguments: &[&str], expected: &str) -> Result<Child> {
    retry("the stream to open", || {
        let mut command = client.command(arguments);
        started(client.machine.host().run(|| command.stdout(Stdio::piped()).spawn())?, expected)
    })
}

pub(super) fn open_events(client: &Curl, url: &str) -> Result<Child> {
    // With --include, curl would hold the headers back until the first event.
    open_stream(
        client,
        &["--dump-header", "-", "--header", "Accept: text/event-stream", url],
        "200",
    )
}

/// Logs in to the web interface. Returns a client that has only the cookie, and the session's key.
pub(super) fn open_session<'a>(
    client: &'a Machine,
    holder: Holder,
    master: &Machine,
) -> Result<(Curl<'a>, String)> {
    let jar = client.directory().join("cookies").display().to_string();
    let certificate = Curl::with_certificate(client, holder)?;
    let key = retry("a session", || {
        let reply =
            certificate.run(&["-XPOST", "--cookie-jar", &jar, &url(master, "5050/ui/api/session")]);
        let login: Value = serde_json::from_str(&reply).unwrap_or_default();
        login["key"].as_str().map(str::to_owned).context(reply)
    })?;
    Ok((Curl::new(client, holder, &["--cookie", &jar])?, key))
}

/// Returns the `Authorization` header of a user for the agent of the cluster's only task.
fn agent_token(master: &Machine, user: &Machine) -> Result<String> {
    let value = user.rows(&["ps"])?[0]["agent_id"].as_str().context("no agent")?.to_owned();
    let identity = Identity::read(&directory(user, Holder::User)?.identity_flags())?;
    block_on(user, async || {
        let endpoint = identity.endpoint(ServerKind::Master, master.master_address())?;
        let mut client = OperatorClient::new(identity.connect(endpoint).await?);
        let request = IssueAgentTokenRequest { agent_id: Some(AgentId { value }) };
        let token = client.issue_agent_token(request).await?.into_inner().token;
        Ok(format!("Authorization: Bearer {token}"))
    })
}

#[test]
fn removed_user_loses_certificate_session_token_and_streams() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let follower = cluster.add_master()?;
    let agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", ADMIN)?;
    let new_laptop = cluster.machine()?;
    let first = &cluster.first;

    let urls = metrics_urls(&[&cluster.first], &agent);
    let certificate = Curl::with_certificate(&ann, Holder::User)?;
    for url in &urls {
        certificate.wait_for("200", url)?;
    }
    let task = deploy(&ann, "web")?;

    let (session, key) = open_session(&ann, Holder::User, first)?;
    let page = |path| url(first, &format!("5050/ui/api/{path}?key={key}"));
    let header = agent_token(first, &ann)?;
    let token = Curl::new(&ann, Holder::User, &["--header", &header])?;
    let mut accesses = vec![(&session, page("session")), (&token, url(&agent, "5051/state"))];
    accesses.extend(urls.iter().map(|url| (&certificate, url.clone())));
    for (client, url) in &accesses {
        client.wait_for("200", url)?;
    }

    let mut streams = [
        started(
            ann.spawn(&["exec", &task, "--", "sh", "-c", "echo inside; sleep 10000"])?,
            "inside",
        )?,
        open_events(&certificate, &url(first, "8080/v2/events"))?,
        open_events(&session, &page("scheduler/v2/events"))?,
    ];

    // Each check is a request, so the agent cannot close this connection for being idle.
    let mut direct = agent.host().run(|| TcpStream::connect((agent.ip(), 5051)))?;
    let request = format!("GET /health HTTP/1.1\r\nHost: {}\r\n{header}\r\n\r\n", agent.ip());
    let mut is_open = || {
        direct.write_all(request.as_bytes()).is_ok()
            && direct.read(&mut [0; 4096]).is_ok_and(|length| length > 0)
    };
    assert!(is_open());

    first.run(&["users", "rm", "ann"])?;
    assert_contains(&ann.error_of(&["ps"])?, REMOVED);
    eventually("the agent to close the connection", || (!is_open()).then_some(()))?;
    for stream in &mut streams {
        end_of(stream)?;
    }
    for (client, url) in &accesses {
        client.wait_for("401", url)?;
    }

    // A new user with the same name gets access, and the old credentials stay revoked.
    new_laptop.run(&["login", &cluster.user_token("ann", ADMIN)?])?;
    let namesake = Curl::with_certificate(&new_laptop, Holder::User)?;
    for url in &urls {
        namesake.wait_for("200", url)?;
    }
    new_laptop.run(&["exec", &task, "true"])?;

    for (client, url) in &accesses {
        assert_contains(&client.run(&[url]), REMOVED);
    }
    let forwarded = url(&follower, "5050/ui/api/session");
    namesake.wait_for("200", &forwarded)?;
    certificate.wait_for("401", &forwarded)?;

    ann.run(&["login", &cluster.user_token("ann", ADMIN)?])?;
    ann.run(&["ps"]).map(drop)
}

/// Of two masters, the remaining master can commit only if the other master has left the Raft
/// group.
#[test]
fn removed_machines_are_disconnected_and_refused() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let second = cluster.add_master()?;
    let mut agent = cluster.add_agent()?;
    let first = &cluster.first;

    let roster = url(first, "5050/cluster/v1/roster");
    let (browser, key) = open_session(&second, Holder::Admin, first)?;
    let page = |path| url(first, &format!("5050/ui/api/{path}?key={key}"));
    browser.wait_for("200", &page("scheduler/v2/apps"))?;
    let mut events = open_events(&browser, &page("scheduler/v2/events"))?;

    for (machine, holder) in [(&agent, Holder::Agent), (&second, Holder::Master)] {
        let client = Curl::with_certificate(machine, holder)?;
        let mut stream = open_stream(&client, &["-XPOST", "--location", &roster], r#""masters""#)?;
        first.remove_member(machine)?;
        end_of(&mut stream)?;
        client.wait_for("401", &url(first, "5050/version"))?;
    }

    end_of(&mut events)?;
    browser.wait_for("401", &page("session"))?;
    for holder in [Holder::Admin, Holder::AppScheduler, Holder::ServiceScheduler] {
        let client = Curl::with_certificate(&second, holder)?;
        assert_contains(&client.run(&[&url(first, "5050/version")]), REMOVED);
    }

    assert_eq!(retry("a leader", || first.rows(&["masters"]))?.len(), 1);
    let agents = retry("the agents", || first.rows(&["agents"]))?;
    assert!(agents.iter().all(|agent| agent["state"] != "active"));

    // The same name can join again.
    agent.kill();
    let token = cluster.token(&["agent"])?.parse()?;
    let name = agent.ip().to_string();
    let names = mezzo_enrollment::Machine { hosts: vec![name.clone()], name };
    let own = [(Holder::Agent, directory(&agent, Holder::Agent)?)];
    block_on(&agent, async || {
        mezzo_enrollment::join(&token, Some(&names), &Checks::default(), &own).await
    })?;
    Curl::with_certificate(&agent, Holder::Agent)?.wait_for("200", &url(first, "5050/version"))
}

#[test]
fn removal_survives_restart_without_masters_and_restore() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?;
    let mut agent = cluster.join(&token)?;
    let ann = cluster.add_user("ann", ADMIN)?;
    let first = &mut cluster.first;

    let backup = first.directory().join("backup").display().to_string();
    let work_dir = first.master_work_dir().display().to_string();
    first.run(&["log", "backup", &backup])?;
    first.run(&["users", "rm", "ann"])?;
    for stored in [directory(first, Holder::Master)?, directory(&agent, Holder::Agent)?] {
        eventually("the revocation on disk", || stored.roster().ok()?.revoked_keys.pop_first())?;
    }
    first.kill();
    agent.kill();

    agent.launch(&["cluster", "join", &token])?;
    Curl::with_certificate(&ann, Holder::User)?.wait_for("401", &url(&agent, "5051/state"))?;

    std::fs::remove_dir_all(&work_dir)?;
    assert_contains(
        &first.error_of(&["cluster", "init", "--foreground"])?,
        "a second, empty cluster",
    );
    first.run(&["log", "restore", &backup, "--work-dir", &work_dir])?;
    first.start(&["cluster", "init"])?;
    assert_eq!(first.rows(&["cluster", "ls"])?.len(), 2);
    assert!(first.rows(&["users", "ls"])?.iter().all(|user| user["name"] == "admin"));
    assert_contains(&ann.error_of(&["ps"])?, REMOVED);
    Ok(())
}
