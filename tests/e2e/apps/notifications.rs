//! `mezzo notify` on a joined cluster. The suite `alerts` has the tests that need a second message.

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Machine, Reaction, Webhook, eventually};
use serde_json::json;

use crate::enrollment::assert_contains;

/// Runs a `mezzo notify` command with the URL of `webhook` on stdin.
fn notify(machine: &Machine, line: &str, webhook: &Webhook) -> Result<String> {
    let arguments = Vec::from_iter(["notify"].into_iter().chain(line.split(' ')));
    machine.run_with_input(&arguments, &format!("{}\n", webhook.url()))
}

#[test]
fn failed_job_reaches_its_own_role_and_urls_stay_secret() -> Result<()> {
    // No server listens at the proxy's address.
    let mut cluster =
        JoinedCluster::init_with(&["--agent"], &[("ALL_PROXY", "http://127.0.0.1:9")])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let admin = &cluster.first;
    let chat = Webhook::on(&ann)?;
    let assert_refused = |machine, line: &str, reason: &str| {
        let error = notify(machine, line, &chat).unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains(Webhook::SECRET), "{error}");
    };

    let allow = format!("allow {}", ann.ip());
    assert_refused(&ann, "add chat", &format!("`mezzo notify {allow}`"));
    let bank = Webhook::subscribe(admin, admin, &["chat", "--role=bank"])?;
    for line in [&allow, "add ops --cluster", "add b --role=bank", "rm chat --role=bank"] {
        assert_refused(&ann, line, "Not authorized");
    }
    notify(admin, &allow, &chat)?;
    assert_refused(&ann, "add chat --heartbeat=http://127.0.0.1:5050/", "is not public");

    let monitor = Webhook::on(&ann)?;
    notify(&ann, &format!("add chat --heartbeat={}", monitor.url()), &chat)?;
    eventually("a heartbeat", || monitor.requests().pop())?;
    assert_refused(&ann, "add chat", "already exists");
    let template = ann.directory().join("template");
    std::fs::write(&template, r#"{"content": "{{ text }}"}"#)?;
    let template = format!("--template={}", template.display());
    let custom = Webhook::subscribe(admin, &ann, &["custom", &template])?;

    ann.run(&["job", "create", "report", "--retries=0", "--", "false"])?;
    let message = chat.wait_for(&["PROBLEM /shop/report", "failed", "`mezzo job logs"])?;
    let rendered = eventually("the template's message", || custom.messages().pop())?;
    assert_eq!(rendered, json!({"content": message["text"]}));

    chat.set_reaction(Reaction::Redirect(bank.url()));
    assert_refused(&ann, "test chat", "redirect");
    chat.set_reaction(Reaction::Fail);
    assert_refused(&ann, "test chat", "status 500");
    assert_refused(admin, &format!("disallow {}", ann.ip()), "add --end-protection");
    notify(admin, &format!("disallow {} --end-protection", ann.ip()), &chat)?;
    assert_refused(&ann, "test chat", "is not public");
    assert!(bank.requests().is_empty());

    ann.run(&["notify", "rm", "custom"])?;
    assert_eq!(ann.rows(&["notify", "ls"])?.len(), 1);
    let status = String::from_utf8(ann.mezzo(&["status"])?.stdout)?;
    assert_contains(&status, "chat: messages keep failing");

    // The target belongs to the role.
    assert_contains(&admin.script("mezzo users rm ann 2>&1")?, "ann knows the URLs of");
    chat.set_reaction(Reaction::Accept);
    notify(admin, &allow, &chat)?;
    admin.script("mezzo job create /shop/late --role shop --retries 0 -- false")?;
    chat.wait_for(&["PROBLEM /shop/late"])?;

    assert_contains(&admin.log(), "POST /mezzo/v1/notifications/chat?role=shop");
    assert!(!admin.log().contains(Webhook::SECRET));
    let is_stored = |text: &str| {
        let search = format!("grep -rq '{text}' {}/", admin.master_work_dir().display());
        admin.host().shell(&search).is_ok()
    };
    assert!(is_stored("notify:target") && !is_stored(Webhook::SECRET));
    Ok(())
}
