//! The data that each release has stored opens whole. `tests/conformance/releases` has the samples.

use std::fs;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use mezzo_master_core::NEWEST_FORMAT;
use mezzo_tests_harness::{Marathon, Masters, binary, first_line, output, retry};
use nix::sys::signal::Signal;
use serde_json::Value;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance/releases");

struct ServiceScheduler(Child);

impl ServiceScheduler {
    fn start(masters: &Masters) -> Result<Self> {
        let mut command = Command::new(binary("mezzo")?);
        command.args(["service-scheduler", "--port=0", "--master", &masters.addresses()]);
        let mut scheduler = Self(command.stdout(Stdio::piped()).spawn()?);
        ensure!(first_line(&mut scheduler.0)?.starts_with("ready "));
        Ok(scheduler)
    }
}

impl Drop for ServiceScheduler {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the JSON output of a command has each of the `expected` texts.
fn check(masters: &Masters, command: &str, expected: &[&str]) -> Result<()> {
    let arguments = Vec::from_iter(command.split(' ').chain(["--output", "json"]));

    retry(command, || {
        let output = masters.mezzo(&arguments)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let json = serde_json::from_slice::<Value>(&output.stdout)?.to_string();
        ensure!(expected.iter().all(|text| json.contains(text)), "{json}");
        Ok(())
    })
}

fn open(commit: &str, has_schedulers: bool) -> Result<()> {
    let mut masters = Masters::prepare(1)?;
    fs::create_dir_all(masters.work_dir(0))?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file", &format!("{SAMPLES}/{commit}.tar.gz")]);
    ensure!(output(tar.current_dir(masters.work_dir(0)))?.status.success());

    // The second start finds the migrated data.
    for _ in 0..2 {
        masters.start(0, &[])?;
        check(&masters, "masters", &[&format!(r#""cluster_format":{NEWEST_FORMAT}"#)])?;
        check(&masters, "weights list", &["eng", "2"])?;
        check(&masters, "quota list", &["eng", "cpus", "4"])?;
        check(&masters, "frameworks", &[r#""name":"batch""#])?;

        if has_schedulers {
            let _apps = Marathon::start(&masters.addresses(), &[])?;
            let _services = ServiceScheduler::start(&masters)?;
            check(&masters, "app show shop/web --definition", &["blue", "96", "sleep"])?;
            check(&masters, "service ls", &["locks", "zookeeper"])?;

            // A scheduler that had lost its id would be a further framework.
            let frameworks = masters.mezzo(&["frameworks", "--output", "json"])?.stdout;
            ensure!(serde_json::from_slice::<Vec<Value>>(&frameworks)?.len() == 3);
        }
        masters.signal_and_wait(0, Signal::SIGKILL)?;
    }
    Ok(())
}

#[test]
fn data_of_format_2_opens() -> Result<()> {
    open("6fbda3e2", false)
}

#[test]
fn data_of_format_4_opens() -> Result<()> {
    open("8ec0f0e6", true)
}

#[test]
fn data_of_format_6_opens() -> Result<()> {
    open("72862044", true)
}

#[test]
fn data_of_format_7_opens() -> Result<()> {
    open("e08002e06", true)
}
