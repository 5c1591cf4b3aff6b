//! `backups`: the downtime and the upload of a nightly backup, against stopping the app for
//! `tar | rclone`.
//!
//! The app writes the time in a loop, so its longest gap is the downtime of either method. The
//! upload is the traffic that reaches the storage's machine.
//!
//! The app has 2 GiB of random data in files of 16 MiB, for which the benchmark needs 8 GB of disk.
//! Each of three rounds overwrites 1 % of the data, in pieces of 1 MiB. Both goals are a tenth of
//! the baseline.
//!
//! The storage is SeaweedFS on the same computer. A slower network would lengthen only the
//! baseline's downtime. The app writes little else, so its pause is close to the shortest possible.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{BackupTools, JoinedCluster, Machine, Registry, S3Server, retry};

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

const APP: &str = "/shop/bench/db";
const HEARTBEAT: &str =
    "while :; do echo $EPOCHREALTIME >>/data/heartbeat; busybox usleep 20000; done";
const ARCHIVE: &str = "archive.tar";

const MIB: u64 = 1 << 20;
const FILE_MIB: u64 = 16;
/// The goal for both figures, as a fraction of the baseline.
const GOAL: f64 = 0.1;

/// The cost of one backup.
struct Cost {
    downtime_s: f64,
    upload_mib: f64,
    duration_s: f64,
}

/// The app on a cluster of one machine, and a storage on another machine.
struct Fixture {
    machine: Machine,
    s3: S3Server,
    s3_machine: Machine,
    /// The app's volume, as the machine sees it.
    data: PathBuf,
    file_count: u64,
}

/// Runs `backups`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let fixture = Fixture::start(sizes.backup_mib.div_ceil(FILE_MIB))?;
    let rounds = fixture.measure(if sizes.quick { 1 } else { 3 });
    let rounds = rounds.with_context(|| fixture.machine.diagnosis([&fixture.machine]))?;

    let conditions = Conditions::now()?;
    let mut row = |name, unit, has_goal: bool, figure: fn(&Cost) -> f64| {
        let ours: Vec<f64> = rounds.iter().map(|(ours, _)| figure(ours)).collect();
        let theirs: Vec<f64> = rounds.iter().map(|(_, theirs)| figure(theirs)).collect();
        let baseline = Baseline::paired(&ours, &theirs);
        let limit = (baseline.value * GOAL * 100.0).round() / 100.0;

        report(Measurement {
            name,
            value: median(&ours),
            unit,
            goal: has_goal.then_some(Goal::AtMost(limit)),
            baseline: Some(baseline),
            conditions: conditions.clone(),
            note: format!(
                "{} MiB with 1 % of changes, against stopping the app for tar and rclone; median, \
                 n = {}",
                fixture.file_count * FILE_MIB,
                rounds.len()
            ),
        });
    };

    row("backups/downtime", "s", true, |cost| cost.downtime_s);
    row("backups/upload", "MiB", true, |cost| cost.upload_mib);
    row("backups/duration", "s", false, |cost| cost.duration_s);
    Ok(())
}

impl Fixture {
    fn start(file_count: u64) -> Result<Fixture> {
        let tools = BackupTools::install()?;
        let registry = Registry::start()?;
        let image = registry.push_busybox("busybox", "", &[])?;

        let package = tools.restic_package().to_string_lossy().into_owned();
        let mut cluster = JoinedCluster::init_with(&["--agent"], &[("MEZZO_RESTIC", &package)])?;
        let s3_machine = cluster.machine()?;
        let s3 = S3Server::start_on(&tools, &s3_machine)?;
        let machine = cluster.first;
        registry.serve_to(&machine)?;

        let volume_mib = 2 * file_count * FILE_MIB;
        let definition = serde_json::json!({
            "id": APP, "role": "shop", "args": ["sh", "-c", format!("trap exit TERM; {HEARTBEAT}")],
            "container": {"type": "DOCKER", "docker": {"image": image}},
            "cpus": 0.5, "mem": 64,
            "mezzo": {"volumes": [{"name": "data", "path": "/data", "size": volume_mib}]},
        });
        fs::write(machine.directory().join("app.json"), definition.to_string())?;
        retry("the app scheduler", || machine.run(&["app", "ls"]))?;
        machine.script("mezzo app apply -f app.json --wait")?;
        machine.script(&format!("{} --role shop", s3.storage_command("shop")))?;

        let work_dir = machine.agent_work_dir();
        let find = format!("find '{}/volumes' -type d -name _data", work_dir.display());
        let data = PathBuf::from(machine.script(&find)?.trim());
        Ok(Fixture { machine, s3, s3_machine, data, file_count })
    }

    /// Returns the costs of Mezzo's backup and of the baseline in each round.
    fn measure(&self, round_count: u64) -> Result<Vec<(Cost, Cost)>> {
        for file in 0..self.file_count {
            fs::write(self.data.join(file.to_string()), random_bytes(FILE_MIB * MIB)?)?;
        }
        let first = self.cost(|| self.back_up())?;
        eprintln!("the first backup took {:.1} s", first.duration_s);

        let mut rounds = Vec::new();
        for round in 0..round_count {
            self.change(round)?;
            let theirs = self.cost(|| self.stop_and_archive())?;
            self.s3.delete(ARCHIVE)?;
            rounds.push((self.cost(|| self.back_up())?, theirs));
        }
        Ok(rounds)
    }

    /// Overwrites 1 % of the data, in pieces of at most 1 MiB that are spread over the files.
    fn change(&self, round: u64) -> Result<()> {
        let bytes = self.file_count * FILE_MIB * MIB / 100;
        let piece_count = bytes.div_ceil(MIB);

        for piece in 0..piece_count {
            let file = (piece * self.file_count / piece_count + round) % self.file_count;
            let file = File::options().write(true).open(self.data.join(file.to_string()))?;
            let offset = (piece + round) % FILE_MIB * MIB;
            file.write_all_at(&random_bytes(bytes / piece_count)?, offset)?;
        }
        Ok(())
    }

    fn back_up(&self) -> Result<()> {
        self.machine.run(&["app", "backup", APP, "--wait"]).map(drop)
    }

    fn stop_and_archive(&self) -> Result<()> {
        let upload = format!(
            "tar --create --directory '{}' . | env --ignore-environment PATH=\"$PATH\" rclone rcat \
             --config '' --s3-provider SeaweedFS --s3-no-check-bucket --s3-endpoint {} \
             --s3-access-key-id {} --s3-secret-access-key {} :s3:{}/{ARCHIVE}",
            self.data.display(),
            self.s3.endpoint(),
            S3Server::ACCESS_KEY,
            S3Server::SECRET_KEY,
            S3Server::BUCKET
        );

        self.machine.run(&["app", "scale", APP, "0", "--wait"])?;
        self.machine.script(&upload)?;
        self.machine.run(&["app", "scale", APP, "1", "--wait"]).map(drop)
    }

    fn cost(&self, backup: impl FnOnce() -> Result<()>) -> Result<Cost> {
        let first_beat = self.wait_for_heartbeat()?.len() - 1;
        let received_before = self.received_bytes()?;
        let start = Instant::now();
        backup()?;
        let duration_s = start.elapsed().as_secs_f64();

        let beats = self.wait_for_heartbeat()?;
        let gaps = beats[first_beat..].windows(2).map(|pair| pair[1] - pair[0]);
        let upload_mib = (self.received_bytes()? - received_before) as f64 / MIB as f64;
        Ok(Cost { downtime_s: gaps.fold(0.0, f64::max), upload_mib, duration_s })
    }

    /// Waits until the app writes another time. Returns all its times, in seconds.
    fn wait_for_heartbeat(&self) -> Result<Vec<f64>> {
        let read = || -> Result<Vec<f64>> {
            let text = fs::read_to_string(self.data.join("heartbeat"))?;
            Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
        };
        let known_count = read()?.len();

        retry("the app's heartbeat", || {
            let beats = read()?;
            ensure!(beats.len() > known_count, "the app does not run");
            Ok(beats)
        })
    }

    /// Leaves out the loopback interface, which the parts of the storage use among themselves.
    fn received_bytes(&self) -> Result<u64> {
        let table = self.s3_machine.script("cat /proc/net/dev")?;
        let mut bytes = 0;

        for (interface, counters) in table.lines().filter_map(|line| line.split_once(':')) {
            if interface.trim() != "lo" {
                bytes += counters.split_whitespace().next().unwrap_or_default().parse::<u64>()?;
            }
        }
        Ok(bytes)
    }
}

/// Random data gives neither method an advantage through compression.
fn random_bytes(length: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open("/dev/urandom")?.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}
