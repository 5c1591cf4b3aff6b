//! The dry run against a real agent, for a developer on a joined cluster.

use anyhow::{Context, Result};

use super::checkout::Checkout;

const FILE: &str = "
services:
  web:
    <<: *base
    ulimits: {nofile: $FILES}
    deploy: {placement: {constraints: [node.hostname == $NODE, node.platform.arch == $ARCH]}}
  worker:
    <<: *base
    devices: [$DEVICE]
    privileged: $PRIVILEGED
";

#[test]
fn file_is_refused_until_it_can_start() -> Result<()> {
    Checkout::with(FILE, |shop| {
        shop.laptop.set_variable("ARCH", std::env::consts::ARCH);
        shop.laptop.set_variable("FILES", "-1");
        shop.laptop.set_variable("NODE", "elsewhere");
        shop.laptop.set_variable("DEVICE", "/dev/fuse");
        shop.laptop.set_variable("PRIVILEGED", "true");
        let error = shop.apply(&[]).unwrap_err().to_string();
        assert!(error.contains("services.worker.privileged: needs the permission"), "{error}");

        shop.laptop.set_variable("PRIVILEGED", "false");
        let error = shop.apply(&["--force"]).unwrap_err().to_string();
        for key in ["web.ulimits", "web.deploy.placement", "worker.devices"] {
            assert!(error.contains(&format!("services.{key}: cannot start on any")), "{error}");
        }

        let agents = shop.laptop.rows(&["agents"])?;
        shop.laptop.set_variable("NODE", agents[0]["machine_name"].as_str().context("no name")?);
        shop.laptop.set_variable("FILES", "512");
        shop.laptop.set_variable("DEVICE", "/dev/urandom");
        shop.apply(&[])?;
        assert_eq!(shop.exec("web", "ulimit -n")?, "512");
        Ok(())
    })
}
