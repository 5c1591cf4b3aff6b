//! Connections between networks, projects and roles.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::testbed::{Testbed, on_both};

const SHOP: &str = r#"
networks:
  front: {name: shared}
  back: {internal: true}
services:
  proxy: {<<: *base, command: [serve proxy], networks: [front]}
  api: {<<: *base, networks: [front, back]}
  db: {<<: *base, command: [serve db], networks: [back]}
  web: {<<: *base, command: [serve web]}
  worker: *base
"#;

const STAGING: &str = r#"
name: staging
networks:
  shared: {external: true}
  back:
services:
  worker: {<<: *base, networks: [default, back]}
  guest: {<<: *base, networks: [shared]}
"#;

const SERVERS: [&str; 3] = ["db", "proxy", "web"];

/// The project and the name of each client, and the servers of `shop` that it reaches.
const REACHED: [(&str, &str, &[&str]); 6] = [
    ("shop", "api", &["db", "proxy"]),
    ("shop", "proxy", &["proxy"]),
    ("shop", "db", &["db"]),
    ("shop", "worker", &["web"]),
    ("staging", "worker", &[]),
    ("staging", "guest", &["proxy"]),
];

#[test]
fn service_reaches_only_the_members_of_its_networks() -> Result<()> {
    on_both(SHOP, |bed| {
        bed.write_compose_file("staging.yaml", STAGING)?;
        bed.up("--wait")?;
        bed.up_with_file("staging.yaml", "--wait")?;
        bed.expect_output("api", "wget -qO- db; wget -qO- proxy", "db proxy")?;
        bed.expect_output("worker", "wget -qO- web", "web")?;

        let probe = probe_script(bed)?;
        for (project, client, servers) in REACHED {
            let pages = bed.exec_in(project, client, &probe)?;
            let expected = Vec::from_iter(servers.iter().flat_map(|server| [*server; 2]));
            ensure!(pages == expected.join(" "), "{project}/{client} gets the pages {pages:?}");
        }

        // The witness is outside.
        bed.exec("api", "report outside api")?;
        bed.exec("db", "! report outside db")?;
        bed.witness.expect("outside", &["api"])?;

        if bed.is_mezzo() {
            check_tasks_without_project(bed, &probe)?;
        }
        Ok(())
    })
}

/// Returns a script that requests the page of each server twice: by name and by address.
fn probe_script(bed: &Testbed<'_>) -> Result<String> {
    let mut hosts = String::new();
    for server in SERVERS {
        hosts += &format!(" {server} {}", bed.exec(server, "hostname -i")?);
    }
    Ok(format!("for host in {hosts}; do timeout 5 wget -qO- $host & done | sort"))
}

/// Checks that a task of `mezzo run` reaches the servers of its own role, and of no other role.
fn check_tasks_without_project(bed: &mut Testbed<'_>, probe: &str) -> Result<()> {
    let image = format!("--image={}/base", bed.registry.address());
    let command = ["run", &image, "--network=cluster", "--", "sh", "-c", probe];
    let pages = bed.laptop.run(&command)?;
    ensure!(SERVERS.iter().all(|server| pages.contains(server)), "the role gets only {pages:?}");

    let bob = bed.cluster.add_user("bob", &["--role", "blog"])?;
    let pages = retry("the agents to know the user", || bob.run(&command))?;
    ensure!(pages.is_empty(), "another role gets the pages {pages:?}");
    Ok(())
}
