//! Real applications, from Compose files in the style of their makers.
//!
//! Each has a directory in `applications`. Its `client.sh` defines the functions `set_up`,
//! `write_note NAME` and `read_note NAME`, which use the application's HTTP interface.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Init, Machine, retry};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::testbed::{Testbed, on_mezzo};
use crate::comparisons::engine::build_image;
use crate::compose::reference::tests_directory;
use crate::https::pebble::Pebble;
use crate::https::{HOST, words};

struct Application {
    name: &'static str,
    images: &'static [&'static str],
    /// The service that gets the route.
    front: &'static str,
    /// The services with data, which take a new image only if `--pull` names them.
    stateful: &'static str,
    /// The places from which `read_note` prints a note.
    places: &'static [&'static str],
}

#[test]
fn wordpress_keeps_posts_and_uploads() -> Result<()> {
    let wordpress = Application {
        name: "wordpress",
        images: &["mariadb", "wordpress", "nginx"],
        front: "web",
        stateful: "db,wordpress",
        places: &["the database", "a file"],
    };
    wordpress.check()
}

#[test]
fn gitea_keeps_repositories() -> Result<()> {
    let gitea = Application {
        name: "gitea",
        images: &["postgres", "gitea"],
        front: "server",
        stateful: "db,server",
        places: &["the database", "a file"],
    };
    gitea.check()
}

#[test]
fn kinto_keeps_records() -> Result<()> {
    let kinto = Application {
        name: "kinto",
        images: &["postgres", "kinto"],
        front: "web",
        stateful: "db",
        places: &["the database"],
    };
    kinto.check()
}

impl Application {
    /// Checks that the application keeps its notes through a crash, an update and a reboot.
    fn check(&self) -> Result<()> {
        on_mezzo("", |bed| {
            let _pebble = turn_acme_on(bed)?;
            self.deploy(bed)?;
            client(bed, "set_up; write_note first")?;

            for init in containers(bed) {
                kill(Pid::from_raw(init.pid), Signal::SIGKILL)?;
            }
            self.expect_notes(bed, &["first"])?;
            client(bed, "write_note second")?;

            self.update(bed)?;
            self.expect_notes(bed, &["first", "second"])?;
            client(bed, "write_note third")?;

            bed.reboot()?;
            self.expect_notes(bed, &["first", "second", "third"])
        })
    }

    fn deploy(&self, bed: &mut Testbed<'_>) -> Result<()> {
        for image in self.images {
            bed.registry.push_from(&build_image(image), image)?;
        }

        let source = tests_directory().join("compose/suite/applications").join(self.name);
        bed.laptop.script(&format!("cp --recursive '{}/.' shop", source.display()))?;
        bed.laptop.set_variable("DB_PASSWORD", "sesame");
        bed.up(&format!("--route {}=https://{HOST} --wait", self.front)).map(drop)
    }

    /// Replaces all services with new versions of their images.
    fn update(&self, bed: &mut Testbed<'_>) -> Result<()> {
        for image in self.images {
            bed.registry.amend(image, "Labels", json!({"version": "2"}))?;
        }

        let old = containers(bed);
        bed.up(&format!("--pull={} --wait", self.stateful))?;
        for init in containers(bed) {
            ensure!(old.iter().all(|old| old.task != init.task), "{} still runs", init.task);
        }
        Ok(())
    }

    fn expect_notes(&self, bed: &Testbed<'_>, notes: &[&str]) -> Result<()> {
        for note in notes {
            let read = format!("read_note {note}");
            let text = retry(&format!("the note {note}"), || client(bed, &read))?;

            let expected = self.places.iter().map(|place| format!("{note} in {place}"));
            ensure!(text.lines().eq(expected), "the note {note} is {text:?}");
        }
        Ok(())
    }
}

/// Starts an authority for the cluster, and makes the laptop's curl trust only this authority.
fn turn_acme_on(bed: &mut Testbed<'_>) -> Result<Pebble> {
    let pebble = Pebble::start(bed.cluster.machine()?, 3600)?;
    pebble.point_to(HOST, &bed.cluster.first)?;
    bed.cluster.first.run(&words(&pebble.command))?;

    let options = format!(
        "silent\nshow-error\nfail\nnoproxy *\nmax-time 60\ncacert {}\nresolve {HOST}:443:{}\n",
        pebble.root_file().display(),
        bed.public_ip()
    );
    bed.write("../.curlrc", &options)?;
    Ok(pebble)
}

/// Runs functions of `client.sh`, and returns their output.
fn client(bed: &Testbed<'_>, script: &str) -> Result<String> {
    bed.laptop.script(&format!("URL=https://{HOST}; source shop/client.sh; {script}"))
}

fn containers(bed: &mut Testbed<'_>) -> Vec<Init> {
    bed.agents().iter().flat_map(Machine::inits).collect()
}
