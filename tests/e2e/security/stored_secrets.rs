//! Secrets and files that a developer sends from a laptop to a joined cluster.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, output, retry};
use serde_json::{Value, json};

use crate::enrollment::{Curl, assert_contains, url};

const PASSWORD: &str = "marker-7Qx4Lw9Zr2Vb";
/// The password in Base64, in which JSON has bytes.
const ENCODED_PASSWORD: &str = "bWFya2VyLTdReDRMdzlacjJW";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn developer_deploys_a_secret_that_only_its_tasks_can_read() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let bob = cluster.add_user("bob", &["--role", "bank"])?;
    let admin = cluster.add_user("ops", &["--permissions", "admin"])?;
    let registry = Registry::start_private()?;
    registry.serve_to(&agent)?;
    retry("the app scheduler", || ann.run(&["app", "ls"]))?;

    let task = deploy(&ann, &registry)?;
    let files = ann.run(&["exec", &task, "--", "cat", "/run/secrets/key", "/etc/db.conf"])?;
    assert_eq!(files, format!("{PASSWORD}password={PASSWORD};"));
    roll_back_wrong_password(&ann)?;
    assert_eq!(task_of_app(&ann)?, task);
    check_other_role(&bob, &cluster.first)?;
    check_agent_certificate(&agent, &cluster.first)?;
    search_answers(&cluster.first, &agent, &admin)?;
    search_files(&cluster.first, &agent)?;

    assert_contains(&ann.error_of(&words("secret rm db/password@1"))?, "is used by /shop/db");
    ann.run(&words("secret rm db/password --force"))?;
    assert_contains(&ann.run(&["status"])?, "db/password@1 is gone");
    assert_contains(&ann.error_of(&words("app restart db"))?, "has no secret 'db/password'");
    assert_eq!(task_of_app(&ann)?, task);
    ann.run(&words("app scale db 0 --wait"))?;
    ann.run(&words("app rm db --wait"))?;
    Ok(())
}

/// Creates an app from a private image, which exits if its password is wrong. Returns the id of its
/// task.
fn deploy(ann: &Machine, registry: &Registry) -> Result<String> {
    let image = registry.push_busybox("db", "", &[])?;
    ann.run_with_input(&["secret", "login", registry.address(), "--username", "me"], "secret\n")?;
    let template = ann.directory().join("db.conf");
    fs::write(&template, "password={{ PASSWORD }};")?;
    let flags = format!(
        "app create db --image {image} --secret PASSWORD=db/password \
         --secret-file /db/password:/run/secrets/key --file {}:/etc/db.conf:template \
         --min-healthy-time 3s --wait -- sh -c",
        template.display()
    );
    let mut create = words(&flags);
    create.push("[ $PASSWORD != wrong ] && exec sleep 10000");

    assert_contains(&ann.error_of(&create)?, "`mezzo secret set db/password --role shop`");
    let stored = ann.run_with_input(&words("secret set db/password"), &format!("{PASSWORD}\n"))?;
    assert_eq!(stored, "stored db/password@1 for the role shop\n");
    ann.run(&create)?;
    task_of_app(ann)
}

fn task_of_app(ann: &Machine) -> Result<String> {
    let status: Value = serde_json::from_str(&ann.run(&words("app show db --output json"))?)?;
    ensure!(status["deployment"].is_null() && status["instances"][1].is_null(), "{status:#}");
    Ok(serde_json::from_value(status["instances"][0]["task_id"].clone())?)
}

fn roll_back_wrong_password(ann: &Machine) -> Result<()> {
    let failed = ann.run_with_input(&words("secret set db/password --deploy --wait"), "wrong");
    assert_contains(&failed.unwrap_err().to_string(), "rolled back");
    retry("the rollback", || task_of_app(ann))?;
    assert_contains(&ann.run(&words("app versions db"))?, "secretVersions.db/password: 2 -> 1");

    let definition = ann.directory().join("db.yaml").display().to_string();
    fs::write(&definition, ann.run(&words("app show db --definition"))?)?;
    let plan = ann.run(&["app", "apply", "-f", &definition])?;
    assert_contains(&plan, "/shop/db: unchanged");
    assert_contains(&plan, "deploys version 2");

    ann.run(&words("secret rm db/password@2"))?;
    let length = ann.run(&words("run --secret-file db/password:key -- wc -c key"))?;
    assert_eq!(length, format!("{} key\n", PASSWORD.len()));
    Ok(())
}

fn check_other_role(bob: &Machine, master: &Machine) -> Result<()> {
    assert!(bob.rows(&words("secret ls"))?.is_empty());
    assert!(bob.run_with_input(&words("secret set db/password --role shop"), "mine").is_err());
    bob.error_of(&words("secret rm db/password --role shop --force"))?;

    let own = bob.error_of(&words("run --secret A=db/password -- true"))?;
    assert_contains(&own, "the role 'bank' has no secret 'db/password'");
    for command in ["run", "app create /shop/thief"] {
        let attempt = |name| {
            bob.error_of(&words(&format!("{command} --role shop --secret A={name} -- true")))
        };
        assert_eq!(attempt("db/password")?, attempt("missing")?);
    }

    let curl = Curl::with_certificate(bob, Holder::User)?;
    assert_eq!(curl.run(&[&url(master, "8080/mezzo/v1/secrets?role=shop")]), "[]");
    Ok(())
}

fn check_agent_certificate(agent: &Machine, master: &Machine) -> Result<()> {
    let curl = Curl::with_certificate(agent, Holder::Agent)?;
    let post = |call: Value| {
        let url = url(master, "5050/api/v1/secrets");
        curl.run(&["--json", &call.to_string(), "--write-out", "status %{http_code}", &url])
    };
    assert!(!post(json!({ "list": {} })).contains("db/password"));
    let found = post(json!({ "find": { "role": "shop", "names": ["db/password"] } }));
    assert_contains(&found, "status 403");
    Ok(())
}

/// Searches the answers that describe the task or the secret.
fn search_answers(master: &Machine, agent: &Machine, admin: &Machine) -> Result<()> {
    let curl = Curl::with_certificate(admin, Holder::User)?;
    let state = r#"{"type": "GET_STATE"}"#;
    let answers = [
        curl.run(&[&url(master, "5050/state")]),
        curl.run(&["--json", state, &url(master, "5050/api/v1")]),
        curl.run(&["--json", r#"{"list": {}}"#, &url(master, "5050/api/v1/secrets")]),
        curl.run(&[&url(master, "8080/v2/apps/shop/db?embed=mezzo")]),
        curl.run(&[&url(master, "8080/mezzo/v1/apps")]),
        curl.run(&[&url(agent, "5051/state")]),
        curl.run(&["--json", state, &url(agent, "5051/api/v1")]),
    ];
    for answer in answers {
        assert_contains(&answer, "\"shop\"");
        assert!(!answer.contains(PASSWORD) && !answer.contains(ENCODED_PASSWORD), "{answer}");
    }
    Ok(())
}

/// Searches the data directories, the logs and a backup.
fn search_files(master: &Machine, agent: &Machine) -> Result<()> {
    let backup = master.directory().join("backup").display().to_string();
    master.run(&["log", "backup", &backup])?;
    let files_with = |text: &str| -> Result<String> {
        let mut grep = Command::new("grep");
        grep.args(["--recursive", "--files-with-matches", "--fixed-strings", text]);
        let found = output(grep.arg(master.directory()).arg(agent.directory()))?;
        Ok(String::from_utf8(found.stdout)?)
    };

    // The name proves that the search can read the backup.
    assert_contains(&files_with("db/password")?, &backup);
    assert_eq!(files_with(PASSWORD)? + &files_with(ENCODED_PASSWORD)?, "");
    Ok(())
}
