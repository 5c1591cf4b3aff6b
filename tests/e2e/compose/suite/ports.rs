//! Published ports.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::testbed::on_both;

/// The first port is unused, like that of a debugger.
const FILE: &str = r#"
services:
  client: *base
  web: {<<: *base, command: [serve web], ports: ["20000:9229", "20001:80"]}
"#;

#[test]
fn unused_port_blocks_neither_peers_nor_other_published_ports() -> Result<()> {
    on_both(FILE, |bed| {
        let messages = bed.up("--wait")?;
        bed.expect_output("client", "wget -qO- web", "web")?;

        // A cluster publishes only the ports that an administrator has allowed.
        if bed.is_mezzo() {
            ensure!(messages.contains("private: web:9229, web:80;"), "{messages}");
            bed.cluster.first.run(&["cluster", "router", "--tcp-ports", "20000-20001"])?;
            bed.up("--wait --route web:9229=tcp://:20000 --route web:80=tcp://:20001")?;
        }

        let visit = format!("curl --silent --fail --noproxy '*' {}:20001", bed.public_ip());
        let page = retry("the published port", || bed.laptop.script(&visit))?;
        ensure!(page == "web\n", "the page is {page:?}");
        bed.expect_output("client", "wget -qO- web", "web")
    })
}
