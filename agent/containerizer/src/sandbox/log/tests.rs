use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

const LIMITS: LogLimits = LogLimits { max_bytes: 16 << 10, pieces: 3 };

struct Fixture {
    directory: tempfile::TempDir,
    method: Method,
    locks: LogLocks,
}

impl Fixture {
    /// Creates the fixture under `parent`. On tmpfs, holes can be punched but ranges cannot be
    /// collapsed.
    fn new(parent: &Path) -> Fixture {
        let directory = tempfile::tempdir_in(parent).expect("tempdir");
        let probed = Method::probe(File::open(directory.path()).expect("opens"));
        let method = probed.expect("probes").expect("a file system that can rotate");
        File::create(directory.path().join("stdout")).expect("creates");
        Fixture { directory, method, locks: LogLocks::default() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn directory(&self) -> OwnedFd {
        File::open(self.directory.path()).expect("opens").into()
    }

    fn log(&self) -> Log {
        Log::open(self.directory(), "stdout", None, self.locks.clone()).expect("opens")
    }

    fn append(&self) -> File {
        File::options().append(true).open(self.path("stdout")).expect("opens")
    }

    /// Returns all retained output, oldest first, as a reader sees it.
    fn read(&self) -> Vec<u8> {
        let file = File::open(self.path("stdout")).expect("opens");
        let log = Log::reader(self.directory(), file, "stdout", self.locks.clone()).expect("opens");
        let mut position = log.span().expect("span").oldest;
        let mut output = Vec::new();
        loop {
            let (start, data) = log.read(position, 5000).expect("reads");
            assert_eq!(start, position, "the retained output should have no gap");
            if data.is_empty() {
                return output;
            }
            position += data.len() as u64;
            output.extend_from_slice(&data);
        }
    }
}

/// Returns a fixture on disk and a fixture on tmpfs, to cover both collapsing a range and punching
/// a hole.
fn fixtures() -> [Fixture; 2] {
    let disk = Fixture::new(&std::env::temp_dir());
    let memory = Fixture::new(Path::new("/dev/shm"));
    assert!(!memory.method.collapse, "tmpfs should not support collapsing a range");
    [disk, memory]
}

fn lines(range: std::ops::Range<u32>) -> Vec<u8> {
    range.flat_map(|number| format!("line {number:08}\n").into_bytes()).collect()
}

#[test]
fn keeps_pieces_in_order_and_drops_oldest() {
    for fixture in fixtures() {
        let log = fixture.log();
        let mut file = fixture.append();
        assert_eq!(log.rotate(LIMITS, fixture.method).expect("rotates"), 0, "nothing to do");

        let output = lines(0..14_000);
        let mut rotated = 0;
        for part in output.chunks(9_000) {
            file.write_all(part).expect("writes");
            rotated += log.rotate(LIMITS, fixture.method).expect("rotates");
        }
        assert!(rotated > 5, "{rotated}");
        assert!(!log.exceeds_limit(LIMITS));

        let kept = fixture.read();
        assert!(output.ends_with(&kept), "the log should hold the newest bytes without duplicates");
        // At least three full rotated files are retained, plus the current file.
        assert!(kept.len() as u64 >= 3 * LIMITS.max_bytes, "{}", kept.len());

        let span = log.span().expect("span");
        assert_eq!(span.end, output.len() as u64, "positions count from the first byte");
        assert_eq!(span.oldest, output.len() as u64 - kept.len() as u64);
        let names = std::fs::read_dir(fixture.directory.path()).expect("lists");
        assert_eq!(names.count(), 4, "stdout and three pieces");
        // Rotation has deleted the first bytes of the output, so a read at position 0 starts at the
        // oldest remaining byte.
        assert_eq!(log.read(0, 10).expect("reads").0, span.oldest);

        // Reading the files directly gives the same data.
        let mut files = Vec::new();
        for name in ["stdout.3", "stdout.2", "stdout.1", "stdout"] {
            files.extend(std::fs::read(fixture.path(name)).expect("reads"));
        }
        files.retain(|byte| *byte != 0);
        assert_eq!(files, kept);
    }
}

#[test]
fn a_writer_that_never_stops_loses_nothing_and_doubles_nothing() {
    for fixture in fixtures() {
        let log = fixture.log();
        let limits = LogLimits { max_bytes: 64 << 10, pieces: PIECES_MAX };
        let mut file = fixture.append();
        let done = AtomicBool::new(false);
        let output = lines(0..300_000);

        let rotations = std::thread::scope(|scope| {
            scope.spawn(|| {
                // Make many small writes, as a task does.
                for part in output.chunks(70) {
                    file.write_all(part).expect("writes");
                }
                done.store(true, Ordering::Release);
            });

            // This thread reads the output while it is written, like `tail -f`. It must see exactly
            // the written bytes despite the rotations.
            let follower = scope.spawn(|| {
                let log = fixture.log();
                let mut seen = Vec::new();
                loop {
                    let is_done = done.load(Ordering::Acquire);
                    let (start, data) = log.read(seen.len() as u64, 30_000).expect("reads");
                    assert_eq!(start, seen.len() as u64);
                    seen.extend_from_slice(&data);
                    if is_done && data.is_empty() {
                        return seen;
                    }
                }
            });

            let mut rotations = 0;
            while !done.load(Ordering::Acquire) {
                rotations += log.rotate(limits, fixture.method).expect("rotates");
            }
            assert!(
                follower.join().expect("follows") == output,
                "a follower lost or doubled bytes"
            );
            rotations
        });

        assert!(rotations >= 10, "{rotations}");
        assert!(fixture.read() == output, "bytes were lost or doubled");
    }
}

#[test]
fn a_crash_at_any_step_loses_nothing_and_doubles_nothing() {
    crash_at_each_step(|_, _| {});
}

#[test]
fn reader_gets_all_output_before_the_recovery() {
    crash_at_each_step(|fixture, output| assert!(fixture.read() == output));
}

/// Constructs each state that a crash can leave, and recovers from it.
fn crash_at_each_step(before_recovery: impl Fn(&Fixture, &[u8])) {
    for fixture in fixtures() {
        let method = fixture.method;
        let output = lines(0..12_000);
        let log = fixture.log();
        let mut file = fixture.append();
        file.write_all(&output[..40_000]).expect("writes");
        log.rotate(LIMITS, method).expect("rotates");
        file.write_all(&output[40_000..60_000]).expect("writes");

        let mut written = 60_000;
        for step in ["draft", "half a draft", "gap", "punch", "rename"] {
            let head = log.head().expect("head");
            let metadata = log.file.metadata().expect("facts");
            let length = LIMITS.max_bytes;
            log.write_draft(head, length, &metadata).expect("drafts");
            match step {
                "draft" => {}
                "half a draft" => {
                    let draft = File::options().write(true).open(fixture.path(".stdout.rotating"));
                    draft.expect("opens").set_len(100).expect("cuts");
                }
                "gap" => log.shift_pieces().expect("shifts"),
                "punch" => {
                    log.shift_pieces().expect("shifts");
                    punch_hole(&log.file, head.offset, length).expect("punches");
                }
                _ => {
                    log.shift_pieces().expect("shifts");
                    punch_hole(&log.file, head.offset, length).expect("punches");
                    log.rename(".stdout.rotating", "stdout.1").expect("renames");
                }
            }

            // The task keeps writing while the agent is down.
            file.write_all(&output[written..written + 20_000]).expect("writes");
            written += 20_000;

            before_recovery(&fixture, &output[..written]);
            log.recover(method).expect("recovers");
            assert!(!fixture.path(".stdout.rotating").exists(), "{step}");
            assert!(fixture.read() == output[..written], "{step}");
            log.recover(method).expect("a second recovery should succeed");
            assert!(fixture.read() == output[..written], "{step}, again");
        }

        log.rotate(LogLimits { pieces: PIECES_MAX, ..LIMITS }, method).expect("rotates");
        assert!(fixture.read() == output[..written]);
    }
}

#[test]
fn does_not_follow_links_planted_by_task() {
    let fixture = Fixture::new(&std::env::temp_dir());
    let victim = fixture.path("victim");
    std::fs::write(&victim, "precious").expect("writes");
    for name in ["stdout.1", "stdout.2", ".stdout.rotating"] {
        std::os::unix::fs::symlink(&victim, fixture.path(name)).expect("links");
    }
    let output = lines(0..3000);
    fixture.append().write_all(&output).expect("writes");

    let log = fixture.log();
    log.recover(fixture.method).expect("recovers");
    log.rotate(LIMITS, fixture.method).expect("rotates");
    assert_eq!(std::fs::read(&victim).expect("reads"), b"precious");
    assert!(fixture.read() == output);

    // `Log::open` refuses an output file that the task has replaced with a hard link to another
    // file.
    std::fs::remove_file(fixture.path("stdout")).expect("removes");
    std::fs::hard_link(&victim, fixture.path("stdout")).expect("links");
    Log::open(fixture.directory(), "stdout", None, LogLocks::default()).expect_err("a link");
    let inode = Some(log.file().metadata().expect("facts").ino());
    Log::open(fixture.directory(), "stdout", inode, LogLocks::default())
        .expect_err("a different inode should fail");
}

/// Regression test: opening a named pipe that the task kept locked blocked the agent forever.
#[test]
fn does_not_open_a_pipe_that_replaces_the_output_file() {
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    let fixture = Fixture::new(&std::env::temp_dir());
    let path = fixture.path("stdout");
    std::fs::remove_file(&path).expect("removes");
    nix::unistd::mkfifo(&path, Mode::S_IRWXU).expect("the FIFO should be created");
    let reader = open(&path, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).expect("opens");
    Log::open(fixture.directory(), "stdout", None, LogLocks::default()).expect_err("a pipe");
    // Check that `Log::open` never opened the pipe. If it had opened the pipe for writing and
    // closed it, the reader would now get `POLLHUP`.
    let mut poll_fds = [PollFd::new(reader.as_fd(), PollFlags::POLLIN)];
    assert_eq!(poll(&mut poll_fds, PollTimeout::ZERO), Ok(0));
}

/// Regression test: `truncate -s 2T stdout` made the agent write zeros to the disk for hours.
#[test]
fn rotates_a_huge_hole_at_once_and_without_using_space() {
    for fixture in fixtures() {
        let log = fixture.log();
        let mut file = fixture.append();
        file.write_all(b"begin").expect("writes");
        file.set_len(2 << 40).expect("the file should be extended");
        file.write_all(b"end").expect("writes");

        assert_eq!(log.rotate(LIMITS, fixture.method).expect("rotates"), 1);
        assert!(!log.exceeds_limit(LIMITS));
        let names = std::fs::read_dir(fixture.directory.path()).expect("lists");
        let used = names.map(|entry| entry.expect("lists").metadata().expect("facts").blocks());
        assert!(used.sum::<u64>() * 512 < 1 << 20);

        let span = log.span().expect("span");
        assert_eq!((span.oldest, span.end), (0, (2 << 40) + 3));
        assert_eq!(log.read(0, 5).expect("reads").1, "begin");
        assert_eq!(log.read(2 << 40, 5).expect("reads").1, "end");
    }
}

/// Regression test: after `fallocate -l 900M stdout; head -c 6000 stdout`, rotation wrote 900 MB of
/// zeros.
#[test]
fn does_not_copy_preallocated_space() {
    let fixture = Fixture::new(&std::env::temp_dir());
    let log = fixture.log();
    let mut file = fixture.append();
    fallocate_range(&file, FallocateFlags::empty(), 0, 64 << 20).expect("preallocates");
    file.write_all(b"end").expect("writes");
    let mut reader = File::open(fixture.path("stdout")).expect("opens");
    reader.read_exact(&mut [0; 6000]).expect("reads");

    let limits = LogLimits { max_bytes: 16 << 20, ..LIMITS };
    assert_eq!(log.rotate(limits, fixture.method).expect("rotates"), 1);
    let used = fixture.path("stdout.1").metadata().expect("facts").blocks() * 512;
    assert!(used < limits.max_bytes, "the rotated file uses {used} bytes");
    assert_eq!(log.read(64 << 20, 5).expect("reads").1, "end");
}

/// Regression test: a task could disable rotation with `mkdir -p .stdout.rotating/x`.
#[test]
fn renames_directories_that_have_the_names_of_pieces() {
    for fixture in fixtures() {
        let names = [".stdout.rotating", "stdout.1", "stdout.3", "stdout.100"];
        for name in names {
            std::fs::create_dir_all(fixture.path(name).join("x")).expect("creates");
        }
        let output = lines(0..3000);
        fixture.append().write_all(&output).expect("writes");

        let log = fixture.log();
        log.recover(fixture.method).expect("recovers");
        std::fs::create_dir_all(fixture.path(".stdout.rotating/x")).expect("creates");
        log.rotate(LIMITS, fixture.method).expect("rotates");
        assert!(!log.exceeds_limit(LIMITS));
        assert!(fixture.read() == output);

        let entries = std::fs::read_dir(fixture.directory.path()).expect("lists");
        let task_directories =
            entries.filter(|entry| entry.as_ref().expect("lists").path().join("x").is_dir());
        assert_eq!(
            task_directories.count(),
            names.len() + 1,
            "the task's directories should be kept"
        );
    }
}

#[test]
fn continues_reading_after_truncation() {
    let fixture = Fixture::new(&std::env::temp_dir());
    let log = fixture.log();
    let mut file = fixture.append();
    file.write_all(&lines(0..3000)).expect("writes");
    log.rotate(LIMITS, fixture.method).expect("rotates");
    let end = log.span().expect("span").end;
    file.set_len(0).expect("cuts");
    let (position, data) = log.read(end, 100).expect("reads");
    assert!(position < end && data.is_empty());
    file.write_all(b"anew").expect("writes");
    assert_eq!(log.read(position, 100).expect("reads"), (position, Bytes::from("anew")));
}

/// A task can make a symbolic link slow to resolve. One read opens up to a hundred rotated files,
/// so following links would multiply that delay.
#[test]
fn ignores_link_in_place_of_rotated_file() {
    let fixture = Fixture::new(&std::env::temp_dir());
    let log = fixture.log();
    fixture.append().write_all(&lines(0..2000)).expect("writes");
    assert_eq!(log.rotate(LIMITS, fixture.method).expect("rotates"), 1);
    std::os::unix::fs::symlink("stdout.1", fixture.path("stdout.2")).expect("links");

    assert_eq!(log.pieces().expect("lists").len(), 1);
}

#[test]
fn trimming_keeps_the_tail_and_its_positions_between_rotations() {
    const TAIL_BYTES: u64 = 5000;
    for fixture in fixtures() {
        let log = fixture.log();
        let mut file = fixture.append();
        let output = lines(0..40_000);
        let mut written = 0;

        for (round, part) in output.chunks(35_000).enumerate() {
            file.write_all(part).expect("writes");
            written += part.len();
            if round % 3 > 0 {
                log.rotate(LIMITS, fixture.method).expect("rotates");
                assert!(output[..written].ends_with(&fixture.read()));
            }

            assert!(log.trim(TAIL_BYTES, fixture.method).expect("trims") > 0);
            let kept = fixture.read();
            assert!(output[..written].ends_with(&kept));
            assert!((TAIL_BYTES..TAIL_BYTES + LIMITS.max_bytes).contains(&(kept.len() as u64)));
            let (position, data) = log.read(0, 1).expect("reads");
            assert_eq!((position as usize, &data[..]), (written - kept.len(), &kept[..1]));
        }
    }
}

#[test]
fn positions_survive_rotations_with_a_single_piece() {
    for fixture in fixtures() {
        let log = fixture.log();
        let output = lines(0..20_000);
        fixture.append().write_all(&output).expect("writes");

        let limits = LogLimits { pieces: 1, ..LIMITS };
        std::thread::scope(|scope| {
            let rotating =
                scope.spawn(|| while log.rotate(limits, fixture.method).expect("rotates") > 0 {});
            while !rotating.is_finished() {
                assert_eq!(fixture.log().span().expect("span").end, output.len() as u64);
            }
        });
        assert!(output.ends_with(&fixture.read()) && !fixture.path("stdout.2").exists());
    }
}
