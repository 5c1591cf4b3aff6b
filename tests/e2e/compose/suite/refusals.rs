//! Files that Docker runs, and that Mezzo either runs too or refuses at once.

use anyhow::{Context, Result, ensure};

use super::testbed::on_both;

const POSSIBLE: &str = r#"
services:
  udp: {<<: *base, command: [report udp start; sleep 1000], ports: ["10000:10000/udp"]}
  placed:
    <<: *base
    command: [report placed start; sleep 1000]
    deploy: {placement: {constraints: ["node.hostname == $MACHINE"]}}
"#;

/// Keys that no agent can satisfy, and the text by which the error names each cause.
const IMPOSSIBLE: [(&str, &str); 2] = [
    ("volumes: ['/run/data:/data']", "/run/data"),
    ("deploy: {placement: {constraints: ['node.hostname == nowhere']}}", "nowhere"),
];

#[test]
fn service_either_starts_or_fails_the_dry_run() -> Result<()> {
    on_both(POSSIBLE, |bed| {
        let machine = bed.laptop.script("uname --nodename")?;
        bed.laptop.set_variable("MACHINE", machine.trim());
        bed.up("--wait")?;
        bed.witness.expect("udp", &["start"])?;
        bed.witness.expect("placed", &["start"])?;

        for (key, cause) in IMPOSSIBLE {
            let file = format!("name: other\nservices: {{web: {{<<: *base, {key}}}}}");
            bed.write_compose_file("other.yaml", &file)?;

            if bed.is_mezzo() {
                let outcome = bed.up_with_file("other.yaml", "--dry-run");
                let error = outcome.err().with_context(|| format!("the dry run accepts {key}"))?;
                ensure!(error.to_string().contains(cause), error);
            } else {
                bed.up_with_file("other.yaml", "--wait")?;
            }
        }
        Ok(())
    })
}

#[test]
fn file_from_directory_with_same_name_replaces_no_project_on_a_cluster() -> Result<()> {
    on_both("", |bed| {
        for app in ["blog", "wiki"] {
            let service =
                format!("{app}: {{<<: *base, command: [report {app} start; sleep 1000]}}");
            let file = format!("services: {{{service}}}");
            bed.write_compose_file(&format!("{app}/deploy/compose.yaml"), &file)?;
        }

        bed.up_with_file("blog/deploy/compose.yaml", "")?;
        bed.witness.expect("blog", &["start"])?;

        let outcome = bed.up_with_file("wiki/deploy/compose.yaml", "");
        if bed.is_mezzo() {
            let error = outcome.err().context("the second file is accepted")?;
            ensure!(error.to_string().contains("--overwrite"), error);
            Ok(())
        } else {
            outcome?;
            bed.witness.expect("wiki", &["start"])
        }
    })
}
