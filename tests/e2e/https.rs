//! The certificates of routes in a joined cluster. The suite `router` has the tests of failovers
//! and renewals.

mod authorities;
mod breakage;
pub mod pebble;
mod sharing;
mod switch;

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{HttpsSite, JoinedCluster, Machine, output, retry};

use self::pebble::Pebble;
use crate::enrollment::{Curl, assert_contains, url};

pub const HOST: &str = "shop.example.org";
pub const ADD_ROUTE: &str = "app update web --allow-downtime --route https://shop.example.org";

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Starts the app `web`, with a plain route.
pub fn create_app(user: &Machine) -> Result<()> {
    retry("the app scheduler", || user.run(&["app", "ls"]))?;
    let mut command = words("app create web --route web.test --wait -- sh -c");
    command.push("echo hello > index.html; exec busybox httpd -f -p $PORT0");
    user.run(&command).map(drop)
}

/// Returns the stdout and stderr of a command.
pub fn printed(user: &Machine, command: &str) -> Result<String> {
    let output = user.mezzo(&words(command))?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Checks that only the router's file on a master's machine has the private key, and that an
/// administrator cannot get it.
pub fn assert_key_is_private(master: &Machine) -> Result<()> {
    let file = master.directory().join("router/routes.json");
    let key = retry("the router to store the key", || {
        let stored = fs::read_to_string(&file)?;
        let (_, key) = stored.split_once("BEGIN PRIVATE KEY").context("found no key")?;
        Ok(key.split("\\n").nth(2).context("the key is too short")?.to_owned())
    })?;

    let backup = master.directory().join("backup").display().to_string();
    master.run(&["log", "backup", &backup])?;
    let mut grep = Command::new("grep");
    grep.args(["--recursive", "--files-with-matches", "--fixed-strings", &key]);
    let found = String::from_utf8(output(grep.arg(master.directory()))?.stdout)?;
    assert_eq!(found.trim(), file.display().to_string());

    let admin = Curl::with_certificate(master, Holder::Admin)?;
    for (path, expected) in [("endpoints", "synced"), ("endpoints?router=true", "message")] {
        let text = admin.run(&["--max-time", "3", &url(master, &format!("8080/mezzo/v1/{path}"))]);
        assert!(text.contains(expected) && !text.contains("PRIVATE KEY"), "{text}");
    }
    Ok(())
}

#[test]
fn pebble_issues_certificate_for_new_route() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let pebble = Pebble::start(cluster.machine()?, 3600)?;
    let first = &cluster.first;
    pebble.point_to(HOST, first)?;
    create_app(first)?;
    assert_contains(&printed(first, &format!("{ADD_ROUTE} --dry-run"))?, "`mezzo cluster acme`");
    let untrusted = words(&pebble.command);
    assert_contains(&first.error_of(&untrusted[..untrusted.len() - 1])?, "UnknownIssuer");
    assert_contains(&first.run(&words("cluster acme"))?, "ACME is off");

    first.run(&words(&pebble.command))?;
    assert_contains(
        &printed(first, &format!("{ADD_ROUTE} --min-healthy-time 0 --wait"))?,
        "answers at https://",
    );
    retry("the certificate", || pebble.visit(HOST, first))?;
    assert_contains(&printed(first, "status")?, "certificates: 1 valid");

    first.run(&words("cluster acme --retry"))?;
    for change in ["--off", "--domains=example.com"] {
        assert_contains(&first.error_of(&["cluster", "acme", change])?, "would get no renewal");
    }
    first.run(&words("cluster acme --off --force"))?;
    pebble.visit(HOST, first)?;
    assert_contains(&first.log(), "DELETE /mezzo/v1/acme");
    Ok(())
}

#[test]
fn developer_renews_certificate_in_secret_without_restart() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let first = &cluster.first;
    let store = |value: &str| ann.run_with_input(&words("secret set tls"), value);
    let visit =
        |site: &HttpsSite| ann.host().run(|| site.request(&first.https_address(), "GET", "/"));

    create_app(&ann)?;
    let add_route = format!("{ADD_ROUTE} --certificate tls --wait");
    assert_contains(&ann.error_of(&words(&add_route))?, "has no secret 'tls'");

    let old = HttpsSite::generate(HOST)?;
    store(old.pem())?;
    ann.run(&words(&add_route))?;
    assert_eq!(visit(&old)?.body, "hello\n");
    let tasks = ann.rows(&["ps"])?;

    let foreign = HttpsSite::generate("bank.example.org")?;
    for (value, reason) in
        [("password", "private key"), (foreign.pem(), "not for shop.example.org")]
    {
        store(value)?;
        assert_contains(&ann.error_of(&words("secret deploy tls"))?, reason);
        visit(&old)?;
    }
    assert_contains(&ann.run(&words("secret ls"))?, "routes serve version 1");
    assert_contains(&ann.error_of(&words("secret rm tls"))?, "routes of /shop/web");

    let new = HttpsSite::generate(HOST)?;
    ann.run_with_input(&words("secret set tls --deploy --wait"), new.pem())?;
    visit(&new)?;
    assert_eq!(ann.rows(&["ps"])?[0]["task_id"], tasks[0]["task_id"]);
    assert_contains(&first.log(), "READ_CERTIFICATE");

    // The route returns with the version that served, although the latest version is unusable.
    store(foreign.pem())?;
    let typo = "app update web --route https://typo.example.org --wait --allow-downtime";
    assert_contains(&ann.error_of(&words(typo))?, "--route");
    ann.run(&words(&format!("{ADD_ROUTE} --certificate tls@4 --wait")))?;
    retry("the restored site", || visit(&new))?;
    assert_key_is_private(first)
}
