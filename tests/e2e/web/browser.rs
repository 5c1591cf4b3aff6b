//! The clusters and faults for the browser tests. The files in `web/e2e` contain the steps and
//! expectations.

use anyhow::{Context, Result};
use mezzo_tests_harness::{
    Cluster, HttpsSite, JoinedCluster, Marathon, Masters, Options, ServiceCluster, ServiceOptions,
    Webhook,
};
use nix::sys::signal::{Signal, kill};
use serde_json::{Value, json};

use super::playwright::Playwright;
use crate::security::access::Certificates;

fn run_on_open_cluster(name: &str) -> Result<()> {
    let cluster = Cluster::start(Options::default())?;
    let _scheduler = Marathon::start(cluster.address(), &[])?;
    Playwright::start(name, cluster.address()).expect_success();
    Ok(())
}

/// Each principal's secret is `PRINCIPAL-secret`, and the key of tokens is `secret`.
fn run_on_secured_cluster(name: &str) -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let directory = cluster.directory().to_owned();
    let file_flag = |flag: &str, content: &Value| {
        let path = directory.join(flag);
        std::fs::write(&path, content.to_string()).map(|()| format!("--{flag}={}", path.display()))
    };
    let credential = |name| json!({ "principal": name, "secret": format!("{name}-secret") });
    let known = json!({ "credentials": (["daemon", "ops", "ann"].map(credential)) });
    let acls = file_flag("acls", &acls())?;
    let keys = file_flag("jwt-keys", &json!({ "keys": [{ "kty": "oct", "k": "c2VjcmV0" }] }))?;
    let identity = file_flag("credential", &credential("daemon"))?;
    let daemon_flags = [&*acls, &keys, &identity];

    cluster.options().master_flags =
        vec![acls.clone(), keys.clone(), file_flag("credentials", &known)?];
    cluster.set_agent_flags(&daemon_flags);
    cluster.start_master()?;
    cluster.start_agent_alone()?;
    let _scheduler = Marathon::start(cluster.address(), &daemon_flags)?;
    Playwright::start(name, cluster.address()).expect_success();
    Ok(())
}

/// `ann` may view the apps in `/shop` and the tasks of two users, but only the files of `nobody`.
fn acls() -> Value {
    let ann = |kind: &str, objects: &[&str]| json!([{ "principals": { "values": ["ann"] }, kind: { "values": objects } }]);
    json!({
        "permissive": false,
        "administrators": { "values": ["daemon", "ops"] },
        "view_apps": ann("apps", &["/shop/%"]),
        "view_frameworks": ann("users", &["root"]),
        "view_tasks": ann("users", &["nobody", "daemon"]),
        "access_sandboxes": ann("users", &["nobody"]),
    })
}

/// Runs a browser test on a joined cluster with routes, volumes and logins. `ann` is a developer in
/// `shop`, and `olga` an administrator. `attend` does the part of the harness.
fn run_on_team_cluster(
    name: &str,
    attend: impl FnOnce(&JoinedCluster, &mut Playwright) -> Result<()>,
) -> Result<()> {
    const SMALL: &str = "--cpus 0.1 --mem 64";
    const SERVER: &str = "sh -c 'exec busybox httpd -f -p $PORT0'";
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let olga = cluster.add_user("olga", &["--permissions", "admin"])?;

    ann.run_with_input(&["secret", "set", "tls"], HttpsSite::generate("shop.example.org")?.pem())?;
    ann.script(&format!(
        "mezzo app create web {SMALL} --route https://shop.example.org --certificate tls \
            --persistent-volume data:16M --wait -- {SERVER}"
    ))?;
    olga.script(&format!(
        "mezzo app create /bank/vault {SMALL} --role bank --route https://bank.example.org \
            --persistent-volume gold:16M -- {SERVER}"
    ))?;
    olga.run(&["logins", "create", "audit", "--role", "bank"])?;
    let token = ann.run(&["logins", "create", "deploy", "--ttl", "2d"])?;

    let variables = [
        ("TEST_DEVELOPER", ann.directory().join("contexts.yaml").display().to_string()),
        ("TEST_ADMINISTRATOR", olga.directory().join("contexts.yaml").display().to_string()),
        ("TEST_CI_TOKEN", token.trim().to_owned()),
    ];
    let mut browser = ann.host().run(|| Playwright::start_with(name, &variables));
    attend(&cluster, &mut browser)?;
    browser.expect_success();
    Ok(())
}

#[test]
fn user_deploys_reads_logs_rolls_back_and_kills() -> Result<()> {
    run_on_open_cluster("workflow")
}

#[test]
fn user_manages_apps_groups_and_jobs() -> Result<()> {
    run_on_open_cluster("apps")
}

#[test]
fn no_button_does_more_than_its_dialog_says() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let admin = cluster.add_user("olga", &["--permissions", "admin"])?;
    let variables =
        [("MEZZO_CONTEXTS_FILE", admin.directory().join("contexts.yaml").display().to_string())];
    admin.host().run(|| Playwright::start_with("harms", &variables)).expect_success();
    Ok(())
}

#[test]
fn user_sets_deploys_and_removes_a_secret() -> Result<()> {
    let key = tempfile::NamedTempFile::new()?;
    std::fs::write(&key, "key".repeat(32))?;
    let master_flags = vec![format!("--secrets-key={}", key.path().display())];
    let cluster = Cluster::start(Options { master_flags, ..Options::default() })?;
    let _scheduler = Marathon::start(cluster.address(), &[])?;
    Playwright::start("secrets", cluster.address()).expect_success();
    Ok(())
}

#[test]
fn user_follows_and_controls_the_plans_of_a_service() -> Result<()> {
    let cluster = ServiceCluster::start(ServiceOptions { agents: 1, ..Default::default() })?;
    cluster.create(crate::services::EXAMPLE, "notes", "")?;
    Playwright::start("services", cluster.master.address()).expect_success();
    Ok(())
}

#[test]
fn operator_inspects_and_changes_the_cluster() -> Result<()> {
    run_on_open_cluster("cluster")
}

#[test]
fn page_shows_long_and_hostile_output_as_text() -> Result<()> {
    run_on_open_cluster("output")
}

#[test]
fn page_follows_logins_and_acls() -> Result<()> {
    run_on_secured_cluster("access")
}

#[test]
fn page_works_through_the_proxy_of_a_cluster_with_tls() -> Result<()> {
    let certificates = Certificates::new();
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.options().master_flags = certificates.flags_for("master").to_vec();
    cluster.set_agent_flags(&certificates.flags_for("agent").each_ref().map(String::as_str));
    cluster.start_master()?;
    cluster.start_agent_alone()?;

    let variables = [
        ("MEZZO_MASTER", cluster.address().to_owned()),
        ("MEZZO_TLS_CA", certificates.path("ca.pem")),
        ("MEZZO_TLS_CERT", certificates.path("ops.pem")),
        ("MEZZO_TLS_KEY", certificates.path("ops-key.pem")),
    ];
    Playwright::start_with("proxy", &variables).expect_success();
    Ok(())
}

#[test]
fn developer_watches_her_app_and_sees_no_other_role() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let laptop = cluster.add_user("ann", &["--role", "shop"])?;
    cluster.first.run(&["app", "create", "/bank/vault", "--role=bank", "--", "sleep", "1000"])?;
    let variables = [
        ("MEZZO_CONTEXTS_FILE", laptop.directory().join("contexts.yaml").display().to_string()),
        ("TEST_ROUTER", cluster.first.router_address()),
    ];
    laptop.host().run(|| Playwright::start_with("developer", &variables)).expect_success();
    Ok(())
}

#[test]
fn developer_creates_an_app_and_rolls_her_project_back() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let laptop = cluster.add_user("ann", &["--role", "shop"])?;
    let contexts = laptop.directory().join("contexts.yaml");
    let variables = [("MEZZO_CONTEXTS_FILE", contexts.display().to_string())];
    laptop.host().run(|| Playwright::start_with("project", &variables)).expect_success();
    Ok(())
}

#[test]
fn developer_adds_a_target_reads_events_and_searches_logs() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let laptop = cluster.add_user("ann", &["--role", "shop"])?;
    let webhook = Webhook::on(&laptop)?;
    cluster.first.run(&["notify", "allow", &laptop.ip().to_string()])?;

    let variables = [
        ("MEZZO_CONTEXTS_FILE", laptop.directory().join("contexts.yaml").display().to_string()),
        ("TEST_WEBHOOK", webhook.url()),
    ];
    laptop.host().run(|| Playwright::start_with("night", &variables)).expect_success();
    webhook.wait_for(&["PROBLEM", "/shop/backup"])?;
    Ok(())
}

#[test]
fn team_sees_routes_backups_and_users_by_its_rights() -> Result<()> {
    run_on_team_cluster("team", |cluster, browser| {
        let scheduler = cluster.first.pid("app-scheduler").context("no app scheduler runs")?;
        browser.wait_for("freeze the scheduler");
        kill(scheduler, Signal::SIGSTOP)?;

        browser.wait_for("thaw the scheduler");
        Ok(kill(scheduler, Signal::SIGCONT)?)
    })
}

#[test]
fn page_reports_outages_and_recovers() -> Result<()> {
    let mut masters = Masters::prepare(3)?;
    masters.set_flags(&["--root-submissions"]);
    masters.start_founders()?;
    let mut agent = Cluster::prepare(Options::default())?;
    agent.set_master(&masters.addresses());
    agent.start_agent_alone()?;
    let leader = masters.leader()?;
    let visited = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let mut browser = Playwright::start("outages", masters.address(visited));

    browser.wait_for("start the scheduler");
    let _scheduler = Marathon::start(&masters.addresses(), &[])?;

    browser.wait_for("kill the agent");
    agent.kill_agent()?;
    browser.wait_for("start the agent");
    agent.start_agent_alone()?;

    browser.wait_for("kill the leader");
    // Without a majority, the outage lasts until the browser test has seen its message.
    masters.signal_and_wait(third, Signal::SIGKILL)?;
    masters.signal_and_wait(leader, Signal::SIGKILL)?;

    browser.wait_for("allow an election");
    masters.start_founder(third)?;
    browser.expect_success();
    Ok(())
}

#[test]
fn page_shows_silent_agent_unknown_instances_and_spare() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let _scheduler = Marathon::start(cluster.address(), &[])?;
    let mut second_agent = Cluster::prepare(Options::default())?;
    second_agent.set_master(cluster.address());
    let mut browser = Playwright::start("silence", cluster.address());

    browser.wait_for("add an agent, and kill the first agent");
    second_agent.start_agent_alone()?;
    cluster.kill_agent()?;
    browser.wait_for("start the first agent");
    cluster.start_agent_alone()?;
    browser.expect_success();
    Ok(())
}

/// The suite `accessibility`.
mod accessibility {
    use super::{Result, run_on_open_cluster, run_on_secured_cluster, run_on_team_cluster};

    #[test]
    fn workflow_needs_only_keyboard() -> Result<()> {
        run_on_open_cluster("keyboard")
    }

    #[test]
    fn workflow_fits_360_pixels() -> Result<()> {
        run_on_open_cluster("narrow")
    }

    #[test]
    fn no_screen_has_serious_axe_findings() -> Result<()> {
        run_on_secured_cluster("axe")
    }

    #[test]
    fn routes_backups_and_users_fit_and_have_no_serious_axe_findings() -> Result<()> {
        run_on_team_cluster("team-axe", |_, _| Ok(()))
    }
}
