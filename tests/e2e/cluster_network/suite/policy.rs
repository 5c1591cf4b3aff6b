//! The operator isolates the roles of a running cluster, also while an agent is stopped.

use std::fs;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::retry;

use crate::cluster_network::testbed::{FAR, NEAR, Testbed, address_of};

const PRIVATE: &str = "private.shop.mezzo.internal";
const SHARED: &str = "shared.shop.mezzo.internal";

#[test]
fn default_policy_admits_only_the_own_role_and_counts_denials() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.admit_all_roles()?;
        bed.serve("private", FAR, "-p 31080:80")?;
        bed.serve("shared", FAR, "--health-tcp 80 --allow-from other")?;

        let stranger = bed.client("other", NEAR, "--network cluster")?;
        // Only tasks on the cluster network match a role.
        let on_host = bed.client("shop", NEAR, "--network host")?;
        let on_bridge = bed.client("shop", NEAR, "--network bridge")?;
        let denied = [&stranger, &on_host, &on_bridge];
        for client in denied {
            client.wait_for_page(PRIVATE, "first")?;
        }

        bed.operate("cluster network set --default-policy own-role")?;
        retry("the new policy", || stranger.check_is_dropped(PRIVATE))?;
        let instance = address_of(&bed.task("private")?)?.to_string();
        let published = format!("{}:31080", bed.agents[FAR].ip());
        for client in denied {
            client.check_is_dropped(PRIVATE)?;
            client.check_is_dropped(&instance)?;
            client.page(&published)?;
        }

        retry("the count of denials", || {
            let count = denials(bed, "private")?;
            ensure!(count >= 2 * denied.len(), "the count is {count}");
            Ok(())
        })?;

        stranger.page(SHARED)?;
        ensure!(denials(bed, "shared")? == 0, "a task that denied no connection has denials");

        // This task connects before the server's machine can have learnt its address.
        let near = bed.agents[NEAR].ip();
        let page = bed.run(&format!(
            "run --network cluster --agent {near} --timeout 1m -- busybox wget -qO- http://{PRIVATE}"
        ))?;
        ensure!(page == "first\n", "{page}");
        Ok(())
    })
}

#[test]
fn stopped_agent_gets_no_packets_from_an_address_that_may_have_changed_hands() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.serve("open", FAR, "--allow-from-all")?;
        let server = address_of(&bed.task("open")?)?.to_string();
        bed.agents[FAR].stop()?;
        retry("the suspicion", || {
            let agents = bed.operate("agents")?;
            ensure!(agents.contains("suspect"), "{agents}");
            Ok(())
        })?;

        let with_new_address = bed.client("other", NEAR, "--network cluster")?;
        with_new_address.wait_for_page(&server, "first")?;

        // The loss of these records stands for the thousand launches that exhaust a subnet.
        let near = &mut bed.agents[NEAR];
        near.stop()?;
        fs::remove_file(near.directory().join("run/netns.free"))?;
        fs::remove_file(near.agent_work_dir().join("meta.free"))?;
        near.start_again()?;

        let borrower = bed.client("other", NEAR, "--network cluster")?;
        borrower.check_is_dropped(&server)?;
        with_new_address.page(&server)?;

        bed.agents[FAR].start_again()?;
        borrower.wait_for_page(&server, "first")
    })
}

/// Returns the number of denied connections that the developer sees for `app`.
fn denials(bed: &Testbed, app: &str) -> Result<usize> {
    let rows = bed.laptop.rows(&["stats", &format!("{app}.shop"), "--interval=10ms"])?;
    let count = rows.first().and_then(|row| row["denied_connections"].as_u64());
    Ok(count.with_context(|| format!("found no count in {rows:#?}"))?.try_into()?)
}
