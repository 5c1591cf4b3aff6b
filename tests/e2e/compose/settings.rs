//! The settings of containers, for a developer on a joined cluster.

use std::fs;

use anyhow::Result;

use super::checkout::Checkout;

const FILE: &str = r#"
secrets: {key: {environment: IMAGE}}
configs: {conf: {content: text}}
services:
  web:
    <<: *base
    image: $WITH_ZONE
    sysctls: {net.core.somaxconn: 777, kernel.msgmax: 7777}
    secrets: [{source: key, uid: "999", gid: "998", mode: 0400}]
    configs: [{source: conf, gid: "5"}]
    volumes:
      - /etc/localtime:/etc/localtime
      - /etc/timezone:/etc/timezone:ro
      - /dev/zero:/dev/random:ro
      - /var/run/docker.sock:/var/run/docker.sock
"#;

#[test]
fn service_gets_its_sysctls_owners_and_time_zone() -> Result<()> {
    Checkout::with(FILE, |shop| {
        let script = "mkdir -p etc; echo UTC >etc/utc; ln -s utc etc/localtime";
        let image = shop.registry.push_busybox("zone", script, &[])?;
        shop.laptop.set_variable("WITH_ZONE", &image);
        let of_machine = || fs::read_to_string("/proc/sys/kernel/msgmax");
        let before = of_machine()?;

        let output = shop.apply(&[])?;
        assert_eq!(output.matches("warning:").count(), 1);
        assert!(output.contains("volumes[3]: is not mounted"));

        let sysctls = shop.exec("web", "cd /proc/sys; cat net/core/somaxconn kernel/msgmax")?;
        assert_eq!((sysctls.as_str(), of_machine()?), ("777 7777", before));
        let owners = shop.exec("web", "stat -c %u:%g:%a /run/secrets/key /conf")?;
        assert_eq!(owners, "999:998:400 0:5:444");
        assert_eq!(shop.exec("web", "head -c2 /dev/random | od -An -tx1")?, "00 00");

        // On a machine without a zone, the image's link stays.
        let zone_bytes = fs::metadata("/etc/localtime").map_or(4, |zone| zone.len());
        let zone = shop.exec("web", "wc -c </etc/localtime; cat /etc/utc")?;
        assert_eq!(zone, format!("{zone_bytes} UTC"));
        Ok(())
    })
}
