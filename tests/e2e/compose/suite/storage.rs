//! Volumes and local directories.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use super::testbed::on_both;

const MOUNTS: &str = r#"
volumes: {site: }
services:
  db:
    <<: *base
    image: $REGISTRY/db
    command: ["report db start $VERSION; sleep 1000"]
    restart: always
    volumes: ["site:/srv", /anonymous, "./conf:/conf:rw", "./data:/data"]
"#;

const LARGE_VOLUME: &str = r#"
volumes: {data: }
services:
  db:
    <<: *base
    command: ["fallocate -l 2100M /data/large && report db filled; sleep 1000"]
    restart: always
    volumes: ["data:/data"]
"#;

#[test]
fn mounts_start_with_their_files_and_keep_changes_through_crash_and_update() -> Result<()> {
    on_both(MOUNTS, |bed| {
        bed.push_image("db", "mkdir declared", &["--config.volume=/declared"])?;
        bed.write("conf/settings", "local\n")?;
        bed.up("--wait")?;
        bed.expect_output("db", "cat /srv/index.html /conf/settings", "image local")?;

        let files = "/srv/index.html /anonymous/a /declared/a /data/a";
        bed.exec("db", &format!("sed -i s/local/edited/ /conf/settings; echo kept | tee {files}"))?;
        let read_all = format!("cat /conf/settings {files}");

        // The command may end with its container.
        _ = bed.exec("db", "killall -9 sleep");
        bed.witness.expect("db", &["start 1", "start 1"])?;
        bed.expect_output("db", &read_all, "edited kept kept kept kept")?;

        bed.laptop.set_variable("VERSION", "2");
        bed.up("--wait")?;
        bed.witness.expect("db", &["start 1", "start 1", "start 2"])?;
        bed.expect_output("db", &read_all, "edited kept kept kept kept")
    })
}

#[test]
fn volume_without_size_takes_over_2_gib() -> Result<()> {
    on_both(LARGE_VOLUME, |bed| {
        bed.up("--wait")?;
        bed.witness.expect("db", &["filled"])?;

        // Mezzo acts on the use of a volume only after it has measured the use.
        if bed.is_mezzo() {
            retry("the volume to grow", || {
                let rows = bed.laptop.rows(&["app", "volumes", "ls"])?;
                ensure!(rows.iter().any(|row| row["size_mb"].as_f64() > Some(2100.0)), "{rows:#?}");
                Ok(())
            })?;
        }
        bed.exec("db", "echo more >>/data/large")?;
        bed.witness.expect("db", &["filled"])
    })
}
