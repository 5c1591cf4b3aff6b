//! CI logins, and the revocation of single logins.

use std::process::Child;

use anyhow::{Context, Result};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{JoinedCluster, Machine, end_of, retry};

use super::lockout::{REMOVED, open_events, open_session, started};
use super::{Curl, assert_contains, url};

fn login_id(machine: &Machine) -> Result<String> {
    Ok(machine.object(&["whoami"])?["login"].as_str().context("no login")?.to_owned())
}

/// Starts a command in the app `web`. The command runs until its connection is closed.
fn enter_app(machine: &Machine) -> Result<Child> {
    let arguments = ["exec", "web.shop", "--", "sh", "-c", "echo inside; sleep 10000"];
    retry("a command in the app", || started(machine.spawn(&arguments)?, "inside"))
}

#[test]
fn ci_login_works_without_files_until_it_ends() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "blog,shop"])?;
    let pipeline = cluster.add_pipeline(&ann, &["--role", "shop"])?;

    // Masters, both schedulers and agents accept the login, and its role is the default.
    retry("the app scheduler", || pipeline.run(&["app", "ls"]))?;
    retry("the service scheduler", || pipeline.run(&["service", "ls"]))?;
    pipeline.run(&["app", "create", "web", "--wait", "--", "sh", "-c", "echo up; sleep 10000"])?;
    let mut command = enter_app(&pipeline)?;
    assert_contains(&pipeline.run(&["app", "logs", "web", "--since=1h", "-t"])?, "Z up");
    assert_contains(&pipeline.run(&["run", "--", "echo", "hello"])?, "hello");
    pipeline.run_with_input(&["secret", "set", "key"], "value")?;
    pipeline.check_has_no_files()?;

    for (line, reason) in [
        ("app create /blog/web -- true", "Not authorized"),
        ("logins create longer", "may create logins"),
        ("users add eve --role shop", "only administrators"),
        ("ps --token file", "cannot be combined with --token"),
    ] {
        assert_contains(&pipeline.error_of(&Vec::from_iter(line.split(' ')))?, reason);
    }

    // Only a change that takes a right from the login is a harm.
    let lowering = cluster.first.error_of(&["users", "add", "ann", "--role", "blog"])?;
    assert_contains(&lowering, "the CI logins of ann lose rights too");
    cluster.first.run(&["users", "add", "ann", "--role", "blog,shop,wiki"])?;

    // The expiry of a login closes its connections, and leaves other logins alone.
    let brief = cluster.add_pipeline(&ann, &["--ttl", "10s"])?;
    end_of(&mut enter_app(&brief)?)?;
    assert_contains(&brief.error_of(&["ps"])?, "the login has expired");
    assert!(command.try_wait()?.is_none());

    cluster.first.run(&["logins", "revoke", &login_id(&pipeline)?])?;
    assert_contains(&pipeline.error_of(&["ps"])?, "the login was revoked");
    end_of(&mut command)?;
    ann.run(&["exec", "web.shop", "true"]).map(drop)
}

#[test]
fn revoked_computer_is_locked_out_and_its_user_stays() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let lost = cluster.add_user("ann", &["--role", "shop"])?;
    let kept = cluster.add_user("ann", &[])?;
    let bob = cluster.add_user("bob", &["--role", "shop"])?;
    let first = &cluster.first;

    let id = login_id(&lost)?;
    let rows = first.rows(&["logins", "ls", "ann"])?;
    let row = rows.iter().find(|row| row["id"] == id).context("the login is not listed")?;
    assert_eq!(row["created_from"], lost.ip().to_string());
    assert_eq!(bob.rows(&["logins", "ls"])?.len(), 1);
    assert_contains(&bob.error_of(&["logins", "revoke", &id])?, "no login matches");

    let events = url(first, "8080/v2/events");
    let mut lost_stream = open_events(&Curl::with_certificate(&lost, Holder::User)?, &events)?;
    let mut kept_stream = open_events(&Curl::with_certificate(&kept, Holder::User)?, &events)?;
    let (session, key) = open_session(&lost, Holder::User, first)?;
    let page = url(first, &format!("5050/ui/api/session?key={key}"));
    assert_eq!(session.status(&page), "200");

    kept.run(&["logins", "revoke", &id])?;
    assert_contains(&lost.error_of(&["whoami"])?, REMOVED);
    assert_eq!(session.status(&page), "401");
    end_of(&mut lost_stream)?;

    kept.run(&["app", "ls"])?;
    assert!(kept_stream.try_wait()?.is_none());
    kept_stream.kill()?;
    end_of(&mut kept_stream).map(drop)
}

#[test]
fn invalid_ci_login_never_falls_back_to_the_context() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.user_token("ann", &["--role", "shop"])?;
    for (value, reason) in [("", "is empty"), ("mezzo-ci-x", "mistyped"), (&token, "`mezzo login`")]
    {
        cluster.first.set_variable("MEZZO_LOGIN", value);
        assert_contains(&cluster.first.error_of(&["ps"])?, reason);
    }
    Ok(())
}
