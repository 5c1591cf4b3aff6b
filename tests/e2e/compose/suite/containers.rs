//! The memory, the secrets, the kernel settings and the image of a container.

use anyhow::Result;

use super::testbed::on_both;

const SETTINGS: &str = r#"
secrets:
  password: {environment: PASSWORD}
services:
  unlimited:
    <<: *base
    command: ["dd if=/dev/zero of=/dev/null bs=2200M count=1; report unlimited $$?; sleep 1000"]
  db:
    <<: *base
    secrets: [{source: password, uid: "1000", gid: "1000", mode: 0400}]
    sysctls: {net.core.somaxconn: 777}
"#;

const PULLED_IMAGE: &str = r#"
services:
  web:
    <<: *base
    image: $REGISTRY/web
    pull_policy: always
    command: ["report web $$(cat /version); sleep 1000"]
"#;

#[test]
fn container_gets_unlimited_memory_owned_secret_and_sysctls() -> Result<()> {
    on_both(SETTINGS, |bed| {
        bed.laptop.set_variable("PASSWORD", "sesame");
        bed.up("--wait")?;

        bed.witness.expect("unlimited", &["0"])?;
        bed.expect_output("db", "stat -Lc '%u %g %a' /run/secrets/password", "1000 1000 400")?;
        bed.expect_output("db", "su app -c 'cat /run/secrets/password'", "sesame")?;
        bed.expect_output("db", "cat /proc/sys/net/core/somaxconn", "777")
    })
}

#[test]
fn pull_policy_always_takes_new_image_under_same_tag() -> Result<()> {
    on_both(PULLED_IMAGE, |bed| {
        bed.push_image("web", "echo old >version", &[])?;
        bed.up("--wait")?;
        bed.up("--wait")?;
        bed.witness.expect("web", &["old"])?;

        bed.push_image("web", "echo new >version", &[])?;
        bed.up("--wait")?;
        bed.witness.expect("web", &["old", "new"])
    })
}
