//! The common kinds of mounts, for a developer on a joined cluster.

use anyhow::Result;
use mezzo_tests_harness::retry;

use super::checkout::Checkout;

const FILE: &str = r#"
volumes: {site: }
services:
  init:
    <<: *base
    command: sh -c 'echo job >>/srv/index.html'
    restart: "no"
    volumes: ["site:/srv"]
  web:
    <<: *base
    image: $WITH_VOLUME
    volumes: ["site:/srv:ro", /anonymous, "./conf:/conf:rw", "./data:/data"]
    depends_on: {init: {condition: service_completed_successfully}}
"#;

#[test]
fn volumes_are_filled_shared_and_kept_through_a_crash() -> Result<()> {
    Checkout::with(FILE, |shop| {
        let image = shop.registry.push_busybox("db", "", &["--config.volume=/declared"])?;
        shop.laptop.set_variable("WITH_VOLUME", &image);
        shop.write("conf/settings", "old\n")?;
        shop.apply(&[])?;
        assert_eq!(shop.exec("web", "cat /srv/index.html")?, "image job");
        assert_eq!(shop.apply(&[])?.matches(": unchanged\n").count(), 2);

        let files = "/anonymous/a /declared/a /data/a";
        shop.exec("web", &format!("sed -i s/old/new/ /conf/settings; echo kept | tee {files} /a"))?;
        // The command may end with its container.
        _ = shop.exec("web", "killall -9 sleep");

        retry("the next instance", || shop.exec("web", "test ! -e /a"))?;
        assert_eq!(shop.exec("web", &format!("cat /conf/settings {files}"))?, "new kept kept kept");
        Ok(())
    })
}
