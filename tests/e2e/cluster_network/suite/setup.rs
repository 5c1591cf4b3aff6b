//! The operator enables the network, and chooses its range.

use anyhow::{Context, Result, ensure};

use crate::cluster_network::testbed::{FAR, NEAR, Testbed, address_of};

/// A route inside the default range.
const OFFICE: &str = "10.200.0.0/24";
const OTHER_RANGE: &str = "172.16.0.0/12";

#[test]
fn running_cluster_enables_a_range_that_overlaps_no_route() -> Result<()> {
    Testbed::without_agents(&["--no-network"], |bed| {
        bed.add_agent("")?;
        bed.add_agent(&format!("ip route add {OFFICE} dev wire"))?;
        bed.serve("old", FAR, "-p 31080:80")?;
        let old = bed.task("old")?;
        check_refused(
            bed.serve("web", FAR, "--network cluster"),
            &["mezzo cluster network enable"],
        )?;
        check_refused(bed.operate("cluster network enable"), &[OFFICE, "--force"])?;

        bed.operate(&format!("cluster network enable --range {OTHER_RANGE}"))?;
        bed.serve("web", FAR, "")?;
        let client = bed.client("shop", NEAR, "--network cluster")?;
        client.wait_for_page("web", "first")?;
        let address = address_of(&bed.task("web")?)?;
        ensure!(address.octets()[0] == 172, "{address} is not in {OTHER_RANGE}");

        client.page(&format!("{}:31080", bed.agents[FAR].ip()))?;
        ensure!(bed.task("old")?["task_id"] == old["task_id"], "the old app has restarted");
        bed.run("app update old -e PAGE=second --min-capacity 0 --max-surge 0 --wait")?;
        let updated = bed.task("old")?;
        ensure!(
            updated["addresses"][0]["network"] == "bridge",
            "the old app has moved: {updated:#}"
        );
        Ok(())
    })
}

/// Fails unless `outcome` is an error that contains all `fragments`.
fn check_refused<T>(outcome: Result<T>, fragments: &[&str]) -> Result<()> {
    let error = outcome.err().with_context(|| format!("expected an error with {fragments:?}"))?;
    let message = format!("{error:#}");
    for fragment in fragments {
        ensure!(message.contains(fragment), "the error lacks '{fragment}': {message}");
    }
    Ok(())
}
