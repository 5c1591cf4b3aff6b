//! `mezzo-backup` without a cluster, so that a test can act between any two steps.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use mezzo_backups::{
    Action, ErrorKind, Kind, Listing, Origin, Outcome, Pass, Report, Repository, Sample,
    SnapshotId, Step, StepError, Storage, Volume, Writer,
};
use mezzo_restic::Source;
use mezzo_tests_harness::{BackupTools, S3Server, binary, output, retry};
use mezzo_types::TERMINATION_MESSAGE_FILE;
use tempfile::TempDir;

const PASSWORD: &str = "password";

/// Builds the image from the programs `$1` and `$2`, for a machine with the boot id `$3`.
const IMAGE: &str = r#"mkdir -p bin dev proc/sys/kernel/random sandbox volumes/data
    cp "$1" "$2" bin/
    ldd "$1" | grep -o '/[^ ]*' | xargs cp --dereference --parents --target-directory=. /etc/ld.so.cache
    touch dev/null
    echo "$3" >proc/sys/kernel/random/boot_id"#;

/// Copies each line of its input to a mapped file. After the line `busy`, it keeps the page dirty.
const MAPPED_WRITER: &str = "
import mmap, select, sys
with open(sys.argv[1], 'w+b') as file:
    file.truncate(4096)
    page = mmap.mmap(file.fileno(), 0)
while True:
    if page[:4] == b'busy':
        page[100] = 1
    if select.select([sys.stdin], [], [], 0.005)[0]:
        line = sys.stdin.buffer.readline() or sys.exit()
        page[:len(line)] = line
        print(flush=True)
";

const UNUSUAL_FILES: &str = r#"
    mkdir -p 'odd [dir]/empty' && echo text >'odd [dir]/$HOME *'
    head -c 3000000 /dev/urandom >large; chown 999:998 large; chmod 2750 large
    echo linked >one; ln one two; cp -p one three; ln three four
    ln -s /nowhere link; mkfifo pipe; echo old >removed; echo 1 >same-time
    truncate --size 64M sparse
    python3 -c 'import os; os.setxattr("large", "user.note", b"kept")'
    chown 5:6 .; chmod 710 ."#;

const CHANGES: &str = "
    rm removed four; cp -p three four; echo new >added
    touch -r same-time reference; echo 2 >same-time; touch -r reference same-time
    echo data | dd of=sparse conv=notrunc status=none";

/// Prints all that a restore must preserve.
const DESCRIPTION: &str = r#"
    find . -path ./.staging -prune -o -type d -printf '%p %U:%G %m\n' -o \
        -printf '%p %y %U:%G %m %n %s %T@ %l\n' | sort
    find . -type f -exec sha256sum {} + | sort
    python3 -c 'import os; print(os.getxattr("large", "user.note"))'
    test "$(stat --format %b sparse)" -lt 20000"#;

/// The root directory of the steps of one machine, with the volume `data`.
struct Root {
    directory: TempDir,
    storage: Storage,
    password: &'static str,
    writer: Option<Writer>,
}

impl Root {
    fn new(tools: &BackupTools, s3: &S3Server, boot_id: &str) -> Result<Root> {
        let directory = tempfile::tempdir()?;
        let mut build = bash(directory.path(), IMAGE);
        stdout(build.arg(binary("mezzo-backup")?).arg(tools.restic()).arg(boot_id))?;

        let storage = Storage {
            endpoint: Some(s3.https_endpoint()),
            ca_certificate: Some(fs::read_to_string(s3.certificate())?),
            ..Storage::new(&format!("s3://{}/team", S3Server::BUCKET), S3Server::ACCESS_KEY)?
        };
        Ok(Root { directory, storage, password: PASSWORD, writer: None })
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("volumes/data")
    }

    fn script(&self, script: &str) -> Result<String> {
        stdout(&mut bash(&self.data(), script))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("unshare");
        command.arg("--root").arg(self.directory.path()).arg(program);
        command
    }

    /// Returns the result and the standard output of a step.
    fn try_run(&self, action: Action) -> Result<(Result<Report, StepError>, Vec<u8>)> {
        let repository = Repository::of("/shop");
        let step =
            Step { storage: self.storage.clone(), repository, action, writer: self.writer.clone() };
        let mut command = self.command(Step::PROGRAM);
        command.env(Step::VARIABLE, serde_json::to_string(&step)?).env("MESOS_SANDBOX", "/sandbox");
        command.envs(Step::split_definitions(&definitions()));
        command.env(Step::PASSWORD_VARIABLE, self.password);
        command.env(Step::SECRET_KEY_VARIABLE, S3Server::SECRET_KEY);

        let ended = output(&mut command)?;
        eprint!("{}", String::from_utf8_lossy(&ended.stderr));
        let message = self.directory.path().join("sandbox").join(TERMINATION_MESSAGE_FILE);
        let outcome = Outcome::parse(&fs::read(&message)?);
        fs::remove_file(message)?;

        match (outcome, ended.status.success()) {
            (Some(Outcome::Succeeded(report)), true) => Ok((Ok(report), ended.stdout)),
            (Some(Outcome::Failed(error)), false) => Ok((Err(error), ended.stdout)),
            (outcome, _) => bail!("the step ended with {} and {outcome:?}", ended.status),
        }
    }

    fn run(&self, action: Action) -> Result<Report> {
        Ok(self.try_run(action)?.0?)
    }

    fn failure(&self, action: Action) -> Result<ErrorKind> {
        Ok(self.try_run(action)?.0.err().context("the step has succeeded")?.kind)
    }

    fn upload(&self, number: u64) -> Result<Pass> {
        self.run(Action::Upload { id: id(number), volumes: volumes() })?.pass.context("no pass")
    }

    fn snapshot(&self, number: u64, upload: Pass) -> Result<Pass> {
        let action = Action::Snapshot { id: id(number), volumes: volumes(), upload };
        self.run(action)?.pass.context("no pass")
    }

    /// Runs the steps before the commit.
    fn copy(&self, number: u64) -> Result<Pass> {
        self.snapshot(number, self.upload(number)?)
    }

    fn list(&self) -> Result<Listing> {
        let (result, stdout) = self.try_run(Action::List)?;
        result?;
        Ok(serde_json::from_slice(&stdout)?)
    }

    /// Kills a restic that holds a lock in the name of the machine with `boot_id`.
    fn abandon_lock(&self, s3: &S3Server, boot_id: &str) -> Result<()> {
        let mut command = self.command(Step::RESTIC);
        command.args(["backup", "--stdin", "--no-cache", "--quiet", "--repo"]);
        command.arg(format!("s3:{}/{}/team/shop", s3.endpoint(), S3Server::BUCKET));
        command.env("USER", format!("mezzo-{boot_id}")).env("HOME", "/sandbox");
        command.env("AWS_ACCESS_KEY_ID", S3Server::ACCESS_KEY).env("RESTIC_PASSWORD", PASSWORD);
        command.env("AWS_SECRET_ACCESS_KEY", S3Server::SECRET_KEY);
        let mut restic = command.stdin(Stdio::piped()).spawn()?;

        let locked = retry("the lock", || {
            ensure!(!keys(s3, "locks")?.is_empty(), "the repository has no lock");
            Ok(())
        });
        // The zombie keeps its pid in use, so restic by itself does not find the lock stale.
        restic.kill()?;
        locked
    }
}

/// A process that writes through `mmap` without changing the timestamps of its file.
struct MappedWriter(Child);

impl MappedWriter {
    fn start(path: &Path) -> Result<MappedWriter> {
        let mut command = Command::new("python3");
        command.args(["-c", MAPPED_WRITER]).arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
        Ok(MappedWriter(command.spawn()?))
    }

    fn write(&mut self, text: &str) -> Result<()> {
        self.0.stdin.as_mut().context("no stdin")?.write_all(format!("{text}\n").as_bytes())?;

        let mut answer = BufReader::new(self.0.stdout.as_mut().context("no stdout")?);
        ensure!(answer.read_line(&mut String::new())? > 0, "the writer has ended");
        Ok(())
    }
}

fn bash(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-eo", "pipefail", "-c", script, "bash"]).current_dir(directory);
    command
}

fn stdout(command: &mut Command) -> Result<String> {
    let ended = output(command)?;
    ensure!(ended.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

fn start() -> Result<(BackupTools, S3Server)> {
    let tools = BackupTools::install()?;
    let s3 = S3Server::start(&tools, Ipv4Addr::LOCALHOST)?;
    Ok((tools, s3))
}

/// Returns the keys in a directory of the project's repository, the largest object first.
fn keys(s3: &S3Server, directory: &str) -> Result<Vec<String>> {
    let mut objects = s3.objects()?;
    objects.retain(|object| object.key.starts_with(&format!("team/shop/{directory}/")));
    objects.sort_by_key(|object| std::cmp::Reverse(object.size));
    Ok(objects.into_iter().map(|object| object.key).collect())
}

fn id(number: u64) -> SnapshotId {
    SnapshotId::from_random(number)
}

/// Returns the longest text that a commit can store.
fn definitions() -> String {
    "€x".repeat(Step::DEFINITIONS_BYTES_MAX / 4)
}

fn volumes() -> Vec<Volume> {
    vec![Volume { name: "data".to_owned(), lineage: "a".to_owned(), ..Volume::default() }]
}

/// Returns a commit that keeps only the latest snapshot.
fn commit(number: u64, pass: Pass) -> Action {
    let origin =
        Origin { time_ms: number, kind: Kind::Scheduled, role: "shop".into(), apps: Vec::new() };
    Action::Commit {
        id: id(number),
        volumes: volumes(),
        pass,
        origin,
        keep: "1".parse().ok(),
        keep_since_ms: 0,
    }
}

fn restore(number: u64, prefill: Option<Pass>) -> Action {
    Action::Restore { id: id(number), volumes: volumes(), prefill }
}

#[tokio::test]
async fn downloads_restic_once() -> Result<()> {
    let tools = BackupTools::install()?;
    let package = fs::read(tools.restic_package())?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let source: Source = format!("http://{}/restic.conda", listener.local_addr()?).parse()?;
    let directory = tempfile::tempdir()?;

    // The server ends after one request.
    std::thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        let mut head = BufReader::new(&stream).lines();
        while head.next().transpose()?.is_some_and(|line| !line.is_empty()) {}

        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", package.len())?;
        stream.write_all(&package)
    });
    let program = source.install(directory.path()).await?;

    assert_eq!(source.install(directory.path()).await?, program);
    let installed: Source = program.to_string_lossy().parse()?;
    assert_eq!(installed.install(directory.path()).await?, program);
    Ok(())
}

#[test]
fn copies_are_exact_despite_writes_that_change_no_timestamp() -> Result<()> {
    let (tools, s3) = start()?;
    let source = Root::new(&tools, &s3, "a")?;
    let target = Root::new(&tools, &s3, "b")?;
    source.script(UNUSUAL_FILES)?;
    source.script("mkdir --mode=000 .staging")?;
    let mut writer = MappedWriter::start(&source.data().join("odd [dir]/mapped"))?;
    writer.write("busy")?;

    // A move, whose commit leaves the upload in place.
    let upload = source.upload(1)?;
    writer.write("after the upload")?;
    source.script(CHANGES)?;
    let pass = source.snapshot(1, upload.clone())?;
    let expected = source.script(DESCRIPTION)?;
    writer.write("after the pause")?;

    let mut without_cleanup = commit(1, pass);
    if let Action::Commit { keep, .. } = &mut without_cleanup {
        *keep = None;
    }
    source.run(without_cleanup)?;
    target.run(Action::Prefill { volumes: volumes(), upload: upload.clone() })?;
    target.run(restore(1, Some(upload)))?;
    assert_eq!(target.script(DESCRIPTION)?, expected);
    assert!(!target.data().join(".staging").exists());

    // The next backup must not trust the timestamps from the pause.
    source.script(r"echo bytes >$'\xff'")?;
    let report = source.run(commit(2, source.copy(2)?))?;
    target.run(restore(2, None))?;
    assert_eq!(target.script(DESCRIPTION)?, source.script(DESCRIPTION)?);
    assert!(report.added_bytes < 100_000 && report.bytes > 3_000_000, "{report:?}");
    Ok(())
}

#[test]
fn cleanup_passes_only_the_locks_of_its_own_machine() -> Result<()> {
    let (tools, s3) = start()?;
    let root = Root::new(&tools, &s3, "a")?;
    root.script("head -c 1000000 /dev/urandom >file")?;
    root.run(commit(1, root.copy(1)?))?;

    root.script("head -c 1000000 /dev/urandom >file")?;
    let pass = root.copy(2)?;
    assert_eq!(root.failure(restore(2, None))?, ErrorKind::NoSnapshot);

    root.abandon_lock(&s3, "b")?;
    let warning = root.run(commit(2, pass.clone()))?.warning.context("no warning")?;
    assert!(warning.contains("locked by") && warning.contains("mezzo-b"), "{warning}");
    assert_eq!(root.list()?.snapshots.len(), 2);

    s3.delete(&keys(&s3, "locks")?[0])?;
    root.abandon_lock(&s3, "a")?;
    let report = root.run(commit(2, pass))?;
    assert_eq!((report.removed, report.warning), (1, None));
    assert!(s3.size()? < 1_100_000);

    let listing = root.list()?;
    assert_eq!(Vec::from_iter(listing.snapshots.into_iter().map(|kept| kept.id)), [id(2)]);
    assert_eq!(listing.repositories, [Repository::of("/shop")]);
    let stored = root.try_run(Action::Definitions { id: id(2) })?.1;
    assert!(stored == definitions().as_bytes(), "{} bytes", stored.len());
    Ok(())
}

#[test]
fn failures_name_their_cause() -> Result<()> {
    let (tools, s3) = start()?;
    let mut root = Root::new(&tools, &s3, "a")?;
    let storage = root.storage.clone();

    root.storage = Storage { access_key: "other".to_owned(), ..storage.clone() };
    assert_eq!(root.failure(Action::Check)?, ErrorKind::Denied);
    root.storage = Storage { ca_certificate: None, ..storage.clone() };
    assert_eq!(root.failure(Action::Check)?, ErrorKind::Unreachable);

    // The test of a storage must not create a mistyped bucket.
    root.storage = Storage { bucket: "other".to_owned(), ..storage.clone() };
    assert_eq!(root.failure(Action::Check)?, ErrorKind::NoBucket);
    assert_eq!(root.failure(Action::List)?, ErrorKind::NoBucket);
    root.storage = storage;
    root.run(Action::Check)?;

    // A wrong password must not become that of a new repository.
    root.password = "other";
    let upload = Action::Upload { id: id(1), volumes: volumes() };
    assert_eq!(root.failure(upload)?, ErrorKind::WrongPassword);
    root.password = PASSWORD;

    root.script("head -c 1000000 /dev/urandom >file")?;
    let pass = root.copy(1)?;
    root.run(commit(1, pass.clone()))?;
    s3.delete(&keys(&s3, "data")?[0])?;
    root.script("rm file")?;
    assert_eq!(root.failure(restore(1, None))?, ErrorKind::Damaged);
    assert_eq!(root.failure(commit(1, pass))?, ErrorKind::Damaged);

    s3.write(&keys(&s3, "snapshots")?[0], &[0; 500])?;
    assert_ne!(root.list()?.unreadable, 0);
    Ok(())
}

#[test]
fn commit_reads_its_sample_of_the_old_data() -> Result<()> {
    let (tools, s3) = start()?;
    let mut root = Root::new(&tools, &s3, "a")?;
    root.script("head -c 1000000 /dev/urandom >file")?;
    root.run(commit(1, root.copy(1)?))?;

    let pack = keys(&s3, "data")?.remove(0);
    let mut content = s3.read(&pack)?;
    content[1000] ^= 1;
    s3.write(&pack, &content)?;

    // restic assigns a pack to a share by the first byte of its id.
    let name = pack.rsplit('/').next().context("no name")?;
    let damaged = u32::from_str_radix(&name[..2], 16)? % 2 + 1;
    let reader = |number| {
        let sample = Some(Sample { number, count: 2 });
        Some(Writer { cluster: "a".to_owned(), takes_over: true, sample, ..Writer::default() })
    };

    let pass = root.copy(2)?;
    root.writer = reader(3 - damaged);
    let report = root.run(commit(2, pass.clone()))?;
    assert_eq!((report.number, report.warning), (Some(1), None));

    root.writer = reader(damaged);
    assert_eq!(root.failure(commit(2, pass))?, ErrorKind::Damaged);
    Ok(())
}

#[test]
fn interrupted_creation_is_repeated_but_the_key_of_backups_stays() -> Result<()> {
    let (tools, s3) = start()?;
    let root = Root::new(&tools, &s3, "a")?;
    root.script("echo text >file")?;

    // restic writes the key first, and then the file `config`.
    let abandoned = format!("team/shop/keys/{}", "1".repeat(64));
    s3.write(&abandoned, b"{}")?;
    root.run(commit(1, root.copy(1)?))?;
    let key = keys(&s3, "keys")?;
    assert!(key.len() == 1 && key[0] != abandoned, "{key:?}");

    s3.delete("team/shop/config")?;
    let upload = Action::Upload { id: id(2), volumes: volumes() };
    assert_eq!(root.failure(upload)?, ErrorKind::Damaged);
    assert_eq!(keys(&s3, "keys")?, key);
    Ok(())
}
