//! The names of apps, and the instances behind them.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use serde_json::{Value, json};

use crate::cluster_network::client::Client;
use crate::cluster_network::testbed::{FAR, NEAR, SERVER, Testbed};

/// Number of random choices that miss one of two backends only once in 500 million times.
const REQUESTS: usize = 30;

#[test]
fn peer_names_list_all_instances_and_stable_address_only_working_instances() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.add_agent("")?;
        let client = bed.client("shop", NEAR, "--network cluster")?;
        let create = format!(
            "app create db --image {} --instances 2 --health-http 80/ready --health-start-period 10m \
             --constraint hostname:UNIQUE --constraint hostname:UNLIKE:{}",
            bed.busybox,
            bed.agents[NEAR].ip()
        );
        bed.run_with_command(&create, &SERVER)?;

        check_peer_names(bed, &client)?;
        let error = client.run("! nc -w 5 db 80")?;
        ensure!(error.contains("Connection refused"), "no instance is ready, but: {error}");

        let mut ready = Vec::new();
        for agent in &bed.agents[FAR..] {
            let task = &agent.inits()[0].task;
            let name =
                bed.run_with_command(&format!("exec {task}"), &["sh", "-c", "tee ready <name"])?;
            ready.push(name.trim().to_owned());
            wait_for_backends(&client, &ready)?;
        }

        bed.agents[FAR].disconnect()?;
        wait_for_backends(&client, &ready[1..])?;
        let status: Value = serde_json::from_str(&bed.run("app show db --output json")?)?;
        ensure!(status["unknown"] == 1, "the machine is no longer only suspect: {status:#}");

        bed.agents[FAR].reconnect()?;
        wait_for_backends(&client, &ready)
    })
}

#[test]
fn vip_labels_connect_all_kinds_of_networks() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.admit_all_roles()?;
        bed.operate("cluster network set --vip-ranges 198.51.100.0/24")?;
        let mut clients = Vec::new();
        for network in ["host", "bridge", "dcos"] {
            clients.push(bed.client("shop", NEAR, &format!("--network {network}"))?);
        }

        for (name, network, literal) in [
            ("host", json!({"mode": "host"}), "198.51.100.1:81"),
            ("bridge", json!({"mode": "container/bridge"}), "198.51.100.2:82"),
            ("dcos", json!({"mode": "container", "name": "dcos"}), "198.51.100.3:83"),
        ] {
            let labels = json!({"VIP_0": format!("/shop/{name}:5432"), "VIP_1": literal});
            let definition = marathon_app(bed, name, &network, &labels).to_string();
            bed.laptop.run_with_input(&["app", "apply", "-f", "-", "--wait"], &definition)?;

            for client in &clients {
                client.wait_for_page(
                    &format!("shop{name}.marathon.l4lb.thisdcos.directory:5432"),
                    name,
                )?;
                client.wait_for_page(literal, name)?;
            }
        }
        Ok(())
    })
}

#[test]
fn job_reaches_a_pod_whose_first_container_has_finished() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let container = |name: &str, script: &str| {
            json!({
                "name": name,
                "resources": {"cpus": 0.1, "mem": 32},
                "image": {"kind": "DOCKER", "id": bed.busybox},
                "exec": {"command": {"shell": script}},
            })
        };
        let server = "echo pod >index.html; exec httpd -f -p 80";
        let pod = json!({
            "id": "site",
            "containers": [container("setup", "true"), container("server", server)],
            "constraints": [["hostname", "IS", bed.agents[FAR].ip().to_string()]],
            "networks": [{"mode": "container"}],
        });
        bed.laptop.run_with_input(&["app", "apply", "-f", "-", "--wait"], &pod.to_string())?;

        let create = format!(
            "job create probe --image {} --constraint hostname:IS:{} --retries 3 --wait",
            bed.busybox,
            bed.agents[NEAR].ip()
        );
        let script =
            "wget -Y off -O- http://site && wget -Y off -O- http://site-0.site.shop.mezzo.internal";
        bed.run_with_command(&create, &["sh", "-c", script])?;
        Ok(())
    })
}

fn check_peer_names(bed: &Testbed, client: &Client) -> Result<()> {
    let mut addresses = Vec::new();
    for host in ["db-0", "db-1"] {
        let name = format!("{host}.db.shop.mezzo.internal");
        client.wait_for_page(&format!("{name}/name"), host)?;
        addresses.extend(client.resolve(&name)?);
    }
    addresses.sort();

    let all = "instances.db.shop.mezzo.internal";
    retry(&format!("the addresses {addresses:?}"), || {
        let listed = client.resolve(all)?;
        ensure!(listed == addresses, "{all} lists {listed:?}");
        Ok(())
    })?;

    let status = bed.run("app show db")?;
    ensure!(status.contains(all), "{status}");
    Ok(())
}

/// Waits until all requests to `db` succeed, and reach exactly the instances with these host
/// `names`.
fn wait_for_backends(client: &Client, names: &[String]) -> Result<()> {
    let expected = BTreeSet::from_iter(names.iter().cloned());
    retry(&format!("the backends {names:?}"), || {
        let reached =
            (0..REQUESTS).map(|_| client.page("db/name")).collect::<Result<BTreeSet<_>>>()?;
        ensure!(reached == expected, "the requests reached {reached:?}");
        Ok(())
    })
}

/// Returns the definition of a web server whose page is its `name`, and whose port has these
/// `labels`.
fn marathon_app(bed: &Testbed, name: &str, network: &Value, labels: &Value) -> Value {
    let mut app = json!({
        "id": format!("/shop/{name}"),
        "role": "shop",
        "cmd": format!("echo {name} >index.html; exec httpd -f -p ${{LISTEN:-$PORT0}}"),
        "container": {"type": "DOCKER", "docker": {"image": bed.busybox}},
        "constraints": [["hostname", "IS", bed.agents[FAR].ip().to_string()]],
        "networks": [network],
    });

    if network["mode"] == "host" {
        app["portDefinitions"] = json!([{"port": 0, "labels": labels}]);
    } else {
        app["container"]["portMappings"] = json!([{"containerPort": 80, "labels": labels}]);
        app["env"] = json!({"LISTEN": "80"});
    }
    app
}
