//! The DNS server at Docker's address.

use anyhow::{Result, ensure};

use crate::cluster_network::testbed::{FAR, NEAR, Testbed};
use crate::comparisons::engine::build_image;

const PROJECT: &str = include_str!("resolver.yaml");

#[test]
fn nginx_resolves_names_of_its_project_at_127_0_0_11() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let project = PROJECT
            .replace("NGINX", &bed.registry.push_from(&build_image("nginx"), "nginx")?)
            .replace("BUSYBOX", &bed.busybox)
            .replace("NEAR", &bed.agents[NEAR].ip().to_string())
            .replace("FAR", &bed.agents[FAR].ip().to_string());
        bed.laptop.run_with_input(&["app", "apply", "-f", "-", "--wait"], &project)?;

        let client = bed.client("shop", FAR, "--network cluster")?;
        for name in ["search.index", "api.example.com", "finder", "tasks.search.index"] {
            client.wait_for_page(&format!("proxy/?to={name}"), "found")?;
        }

        // The client is in the same group, but in no network of the project.
        client.run("nslookup -type=a proxy. 127.0.0.11")?;
        let answer = client.resolve("api.example.com");
        ensure!(answer.iter().all(Vec::is_empty), "the alias has leaked: {answer:?}");

        // The stand-in answers first, and then the next agent. nginx has cached neither name.
        bed.agents[NEAR].stop()?;
        client.wait_for_page("proxy/?to=shop-search.index-1", "found")?;
        bed.agents[NEAR].start_again()?;
        client.wait_for_page("proxy/?to=search.index.shop_default", "found")
    })
}
