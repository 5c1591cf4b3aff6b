//! The commands with which a developer begins: create a service, connect an app, recover a copy.

use anyhow::Result;
use mezzo_tests_harness::{PostgresApp, PostgresTools, ServiceTestbed, retry};

use crate::services::postgres::{query, software_and_sizes, start};

/// Formats the next full minute as a user would type it, such as `2027-01-04 10:15Z`.
const NEXT_MINUTE: &str = "SELECT to_char(now() + '1 minute', 'YYYY-MM-DD HH24:MIZ')";

#[test]
fn copy_recovers_the_table_that_an_app_has_dropped() -> Result<()> {
    let cluster = start(3)?;
    let storage = cluster.start_storage()?;
    cluster.laptop.script(&storage.storage_command("shop"))?;
    let flags = software_and_sizes(&cluster);

    cluster
        .mezzo(&format!("service create postgres --name db --set backups=true --wait {flags}"))?;
    PostgresApp::create(&cluster, &PostgresTools::install()?, "web", "")?;
    cluster.mezzo("app update web --secret DATABASE_URL=service://db/url --wait")?;
    let web = PostgresApp::find(&cluster, "web")?;
    web.execute(&cluster, "CREATE TABLE orders AS SELECT 'tea' AS item")?;

    let time = query(&cluster, "db", NEXT_MINUTE)?.trim().to_owned();
    let check = format!("DO $$ BEGIN ASSERT now() > '{time}'; END $$");
    retry("the next minute", || web.execute(&cluster, &check))?;
    web.execute(&cluster, "DROP TABLE orders")?;

    cluster.laptop.script(&format!(
        "mezzo service create postgres --name copy --set restore=db --set restore_time='{time}' \
         --wait {flags}"
    ))?;
    assert_eq!(query(&cluster, "copy", "SELECT item FROM orders")?, "tea\n");
    Ok(())
}
