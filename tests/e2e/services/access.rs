//! Authentication, permissions and metrics of the service scheduler.

use std::process::Command;

use anyhow::Result;
use mezzo_tests_harness::{Reply, ServiceCluster, ServiceOptions, output};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// `ann` may manage two services, but has the role of only one.
fn acls() -> Value {
    let ann = |kind: &str, objects: &[&str]| json!([{ "principals": { "values": ["ann"] }, kind: { "values": objects } }]);
    let services = ann("services", &["shop", "zk"]);
    let roles = ann("roles", &["services/shop"]);
    json!({
        "permissive": false,
        "administrators": { "values": ["ops"] },
        "get_endpoints": ann("paths", &["/metrics"]),
        "view_services": services,
        "view_service_secrets": ann("services", &["east"]),
        "manage_services": services,
        "run_tasks": ann("users", &["nobody"]),
        "register_frameworks": roles,
        "reserve_resources": roles,
        "create_volumes": roles,
    })
}

#[test]
fn passwords_force_and_own_packages_need_their_own_permissions() -> Result<()> {
    let credentials = NamedTempFile::new()?;
    let known = ["ops", "ann"].map(|name| json!({ "principal": name, "secret": "secret" }));
    std::fs::write(&credentials, json!({ "credentials": known }).to_string())?;
    let scheduler_flags = vec![
        format!("--acls={}", acls()),
        format!("--http-credentials={}", credentials.path().display()),
    ];
    let mut cluster =
        ServiceCluster::start(ServiceOptions { scheduler_flags, ..Default::default() })?;
    let leader = cluster.scheduler_address().to_owned();
    let standby = cluster.start_scheduler()?;

    let send = |address: &str, caller: &str, method: &str, path: &str, body: &Value| {
        let mut curl = Command::new("curl");
        curl.args([
            "--include",
            "--noproxy",
            "*",
            "--request",
            method,
            "--user",
            &format!("{caller}:secret"),
        ]);
        if !body.is_null() {
            curl.arg(format!("-d{body}"));
        }
        curl.arg(format!("http://{address}{path}"));
        Reply::parse(&String::from_utf8(output(&mut curl)?.stdout)?)
    };

    let files = json!({ "package.yaml": include_str!("probe/package.yaml"), "software.lock": "", "secret.j2": "" });
    let own = json!({ "package": files, "parameters": { "password": "sesame" } });
    let none = Value::Null;
    let zookeeper = json!({ "package": "zookeeper", "profile": "dev" });
    let nodes = json!({ "nodes": ["main"] });
    let east = json!({ "package": "cassandra" });
    let west =
        json!({ "package": "cassandra", "parameters": { "join": "east", "datacenter": "west" } });

    for (caller, method, path, body, status, text) in [
        ("eve", "GET", "", &none, 401, ""),
        ("ann", "POST", "/shop", &own, 403, "upload_service_packages"),
        ("ann", "POST", "/zk", &zookeeper, 403, "register_frameworks"),
        ("ann", "POST", "/bank", &zookeeper, 403, "manage_services"),
        ("ops", "POST", "/bank", &json!({ "package": "zookeeper" }), 422, "--insecure"),
        ("ops", "POST", "/bank", &zookeeper, 200, "server-1"),
        ("ann", "GET", "/bank", &none, 404, "does not exist"),
        ("ann", "GET", "", &none, 200, "[]"),
        ("ops", "POST", "/east", &east, 200, "server-1"),
        ("ann", "POST", "/shop", &west, 403, "manage_services"),
        ("ops", "POST", "/shop", &own, 200, "********"),
        ("ann", "GET", "/shop/endpoints", &none, 200, "********"),
        ("ann", "GET", "/shop/endpoints?secrets=true", &none, 403, "view_service_secrets"),
        ("ops", "GET", "/shop/endpoints?secrets=true", &none, 200, "sesame"),
        ("ann", "POST", "/shop/nodes/restart?force=true", &nodes, 403, "force_services"),
        ("ann", "POST", "/shop/nodes/restart", &nodes, 200, "restart main"),
        ("ann", "DELETE", "/shop?data=true&dryRun=true", &none, 400, "dryRun"),
        ("ann", "DELETE", "/shop?data=true&dry_run=true", &none, 200, "shop"),
        ("ops", "POST", "/zk", &zookeeper, 200, "server-1"),
        ("ann", "DELETE", "/zk?data=true", &none, 403, "register_frameworks"),
    ] {
        let reply = send(&standby, caller, method, &format!("/v1/services{path}"), body)?;
        assert!(
            reply.status == status && reply.body.contains(text),
            "{caller} {method} {path}: {reply:?}"
        );
        assert!(text == "sesame" || !reply.body.contains("sesame"), "{path} reveals the password");
        assert!(caller == "ops" || status != 200 || !reply.body.contains("bank"));
    }

    let metrics = send(&leader, "ann", "GET", "/metrics/prometheus", &none)?.body;
    let pending = r#"mezzo_services_nodes{service="zk",role="services/zk",state="pending"} 1"#;
    assert!(metrics.lines().any(|line| line.starts_with(pending)), "{metrics}");
    assert!(!metrics.contains("bank"), "{metrics}");
    Ok(())
}
