//! A developer's app on a joined cluster, whose instances are ready while its requests fail.

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Visitors, Webhook};

use crate::enrollment::assert_contains;
use crate::https::words;

const HOST: &str = "web.example.org";

#[test]
fn broken_release_and_failing_route_each_give_one_message_and_one_end() -> Result<()> {
    let mut cluster = JoinedCluster::init_with(&["--agent"], &[])?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let admin = &cluster.first;
    let chat = Webhook::subscribe(admin, &ann, &["chat"])?;

    let create =
        format!("app create web --route {HOST} --health-tcp PORT0 -e STATUS=200 --wait --");
    let server = ["python3", "-c", include_str!("../apps/cli/status_server.py")];
    ann.run(&[&words(&create)[..], &server].concat())?;
    let _visitors = Visitors::start(&ann, vec![admin.router_address()], HOST, "/")?;

    let error = ann.error_of(&words("app update web -e STATUS=500 --wait"))?;
    assert_contains(&error, "rolled back: /shop/web: the new release answered");
    chat.wait_for(&["/shop/web", "errors such as 500"])?;

    // No check sees a fault that begins after the release, here the file `outage`.
    ann.run(&words("app update web -e OUTAGE=outage --wait"))?;
    ann.run(&words("exec web -- touch outage"))?;
    chat.wait_for(&["PROBLEM /shop/web", &format!("requests to {HOST} have failed")])?;
    let status = ann.mezzo(&["status"])?;
    assert!(!status.status.success());
    assert_contains(&String::from_utf8(status.stdout)?, "have failed within a minute");
    assert_contains(&ann.run(&words("routes --output json"))?, "have failed within a minute");

    ann.run(&words("exec web -- rm outage"))?;
    chat.wait_for(&["RESOLVED /shop/web", "the requests no longer fail"])?;
    let entries = chat.entries();
    let findings = entries.iter().filter(|entry| entry["kind"] == "finding");
    assert_eq!(findings.count(), 2, "{entries:#?}");
    assert!(!String::from_utf8(ann.mezzo(&["status"])?.stdout)?.contains("have failed"));
    Ok(())
}

#[test]
fn errors_of_a_paused_release_give_no_second_message() -> Result<()> {
    let cluster = JoinedCluster::init_with(&["--agent"], &[])?;
    let admin = &cluster.first;
    let chat = Webhook::subscribe(admin, admin, &["ops", "--role=marathon"])?;

    let server = ["python3", "-c", include_str!("../apps/cli/status_server.py")];
    let flags = "--health-tcp PORT0 --min-capacity 0 --max-surge 0 --on-failure pause --wait --";
    let mut visitors = Vec::new();
    for name in ["paused", "witness"] {
        let create = format!("app create {name} --route {name} -e OUTAGE=outage {flags}");
        admin.run(&[&words(&create)[..], &server].concat())?;
        visitors.push(Visitors::start(admin, vec![admin.router_address()], name, "/")?);
    }

    let error = admin.error_of(&words("app update paused -e STATUS=500 --wait"))?;
    assert_contains(&error, "the deployment is paused");

    // The errors of the witness begin later, so its message shows that the minute is over.
    admin.run(&words("exec witness -- touch outage"))?;
    chat.wait_for(&["PROBLEM /witness", "have failed"])?;
    let entries = chat.entries();
    let of_paused = entries.iter().filter(|entry| entry["subject"]["name"] == "/paused");
    assert_eq!(Vec::from_iter(of_paused.map(|entry| &entry["kind"])), ["releaseFailed"]);
    Ok(())
}
