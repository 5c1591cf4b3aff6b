//! Checks that only report, and services that complete.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::checkout::Checkout;

/// `db` becomes healthy only when `setup` has connected to it, as in a replica set.
const REPLICA_SET: &str = r#"
services:
  db:
    <<: *base
    command: [sh, -c, "httpd -p 80 -h /srv -vv -f 2>/tmp/requests"]
    healthcheck: {test: test -s /tmp/requests, interval: 1s, retries: 1}
  setup:
    <<: *base
    command: [sh, -c, "until timeout 2 wget -qO- db; do sleep 0.2; done"]
    restart: on-failure
    depends_on: [db]
"#;

#[test]
fn setup_reaches_an_unhealthy_service_and_completes_and_no_check_kills() -> Result<()> {
    Checkout::with(REPLICA_SET, |shop| {
        let wait_for_state = |app: &str, state: &str| {
            retry(state, || {
                let rows = shop.laptop.rows(&["app", "ls"])?;
                ensure!(
                    rows.iter().any(|row| row["id"] == app && row["state"] == state),
                    "{rows:#?}"
                );
                Ok(())
            })
        };

        shop.apply(&[])?;
        wait_for_state("/shop/setup", "completed")?;
        assert!(shop.apply(&[])?.contains("/shop/setup: unchanged"));

        shop.exec("db", "mv /tmp/requests /tmp/moved")?;
        retry("repeated failures", || {
            let explanation = shop.laptop.run(&["app", "explain", "db"])?;
            ensure!(explanation.contains("times in a row"), "{explanation}");
            Ok(())
        })?;
        wait_for_state("/shop/db", "down")?;

        shop.exec("db", "mv /tmp/moved /tmp/requests")?;
        wait_for_state("/shop/db", "running")
    })
}
