//! Real servers and clients, each with its own way to resolve and to connect.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use crate::cluster_network::testbed::{FAR, NEAR, Testbed, address_of};
use crate::comparisons::engine::build_image;

const PROXY_CONF: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster_network/suite/proxy.conf");
const JAVA_CLIENT: &str = include_str!("Client.java");

#[test]
fn nginx_java_and_postgresql_use_short_names() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.serve("web", FAR, "-p 80 --instances 2")?;
        check_nginx(bed)?;
        check_java(bed)?;
        check_postgresql(bed)
    })
}

fn check_nginx(bed: &mut Testbed) -> Result<()> {
    let image = bed.registry.push_from(&build_image("nginx"), "nginx")?;
    let flags = format!("--image {image} -p 80 --file {PROXY_CONF}:/etc/proxy.conf");
    bed.create("proxy", NEAR, &flags, &["nginx", "-c", "/etc/proxy.conf", "-g", "daemon off;"])?;
    let client = bed.client("shop", FAR, "--network cluster")?;
    client.wait_for_page("proxy", "first")?;
    client.load("proxy", || {
        bed.run("app update web -e PAGE=second --wait")?;
        client.wait_for_page("proxy", "second")
    })
}

fn check_java(bed: &mut Testbed) -> Result<()> {
    let client = bed.client("shop", NEAR, "--network cluster --mem 512")?;
    client.run(&format!("cat >Client.java <<'END'\n{JAVA_CLIENT}END"))?;
    let output = client.run("java -XX:TieredStopAtLevel=1 Client.java web")?;
    ensure!(output.ends_with("200 OK"), "{output}");
    Ok(())
}

fn check_postgresql(bed: &mut Testbed) -> Result<()> {
    let image = bed.registry.push_from(&build_image("postgres"), "postgres")?;
    bed.create("db", FAR, &format!("--image {image} --mem 256 -e POSTGRES_PASSWORD=sesame"), &[])?;
    let client = bed.client("shop", NEAR, &format!("--image {image}"))?;
    let query = "psql postgres://postgres:sesame@db:5432 -Atc 'select inet_client_addr()'";
    let seen = retry("the database", || client.run(query))?;
    let address = address_of(&bed.task(&client.name)?)?;
    ensure!(seen == address.to_string(), "the database sees the client {address} as {seen}");
    Ok(())
}
