//! Passwords and TLS.

use anyhow::Result;
use mezzo_tests_harness::{JoinedServiceCluster, ServiceTestbed};

use crate::enrollment::assert_contains;
use crate::services::postgres::{create_and_write, query_with, servers, start};
use crate::services::{all_nodes, certificates, text};

#[test]
fn admits_only_current_passwords_over_tls() -> Result<()> {
    let cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;
    let log_in = |options: &str| query_with(&cluster, "db", options, "SELECT 1");
    let refusal = |options: &str| log_in(options).unwrap_err().to_string();

    assert_contains(&refusal("sslmode=disable"), "no encryption");
    check_peer_ports_refuse_strangers(&cluster)?;

    // An app must not end up with a connection that cannot write.
    let [_, replica] = servers(&cluster)?;
    let options = format!("hostaddr={} target_session_attrs=any", text(&replica["address"]));
    assert_contains(&refusal(&options), "pg_hba.conf rejects");

    for (user, parameter) in [("app", "password"), ("postgres", "admin_password")] {
        let old = format!("user={user} password={}", cluster.endpoint("db", parameter)?);
        log_in(&old)?;
        ledger.operate(&cluster, &format!("update db --set {parameter}={user}@:/%&"))?;
        log_in(&format!("user={user} password={user}@:/%&"))?;
        assert_contains(&refusal(&old), "password authentication failed");
    }
    assert_contains(&cluster.endpoint("db", "url")?, "://app:app%40%3A%2F%25%26@");

    let secret = certificates::issue(&cluster)?;
    let trusted = certificates::trusted_file(&cluster);
    let verify = format!("host=127.0.0.1 sslmode=verify-full sslrootcert={}", trusted.display());
    assert_contains(&refusal(&verify), "certificate verify failed");
    cluster.laptop.run_with_input(&["secret", "set", "tls", "--role", "shop/db"], &secret)?;
    ledger.operate(&cluster, "update db --set certificate=tls")?;
    log_in(&verify)?;
    ledger.verify(&cluster)
}

/// A writer to etcd or to Patroni's API could run any command on the servers.
fn check_peer_ports_refuse_strangers(cluster: &JoinedServiceCluster) -> Result<()> {
    let status = cluster.status("db")?;
    for node in all_nodes(&status) {
        let names = if node["type"] == "etcd" { &["client", "peer"][..] } else { &["api"] };
        for name in names {
            let url = format!("https://{}:{}/", text(&node["address"]), node["ports"][name]);
            let request =
                format!("curl --silent --verbose --insecure --noproxy '*' {url} 2>&1 || :");

            let transcript = cluster.laptop.script(&request)?;
            assert_contains(&transcript, "Request CERT");
            assert!(!transcript.contains("< HTTP/"), "{url} answers: {transcript}");
        }
    }
    Ok(())
}
