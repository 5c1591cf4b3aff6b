use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};

use nix::sys::stat::Mode;

use super::*;
use crate::sandbox::log::{LogLocks, Method};
use crate::sandbox::times::times_name;
use crate::sandbox::{LogLimits, OUTPUTS};

const OUT: usize = 0;
const ERR: usize = 1;

struct Fixture {
    sandbox: tempfile::TempDir,
    logs: [Option<Log>; 2],
}

impl Fixture {
    /// Each write has a time, a stream and a text.
    fn new(writes: &[(u64, usize, &str)]) -> Fixture {
        let mut texts = [String::new(), String::new()];
        let mut marks = Vec::new();
        for &(time, stream, text) in writes {
            marks
                .extend([time, texts[0].len() as u64, texts[1].len() as u64].map(u64::to_ne_bytes));
            texts[stream].push_str(text);
        }

        let sandbox = tempfile::tempdir().unwrap();
        fs::write(sandbox.path().join(times_name()), marks.concat()).unwrap();
        let logs = [OUT, ERR].map(|stream| {
            fs::write(sandbox.path().join(OUTPUTS[stream]), &texts[stream]).unwrap();
            let directory = File::open(&sandbox).unwrap().into();
            Some(Log::open(directory, OUTPUTS[stream], None, LogLocks::default()).unwrap())
        });
        Fixture { sandbox, logs }
    }

    fn stdout(&self) -> &Log {
        self.logs[OUT].as_ref().unwrap()
    }

    fn pages(&self, mut request: LogRequest) -> Vec<LogPage> {
        let pattern = LinePattern::new(&request.pattern).unwrap();
        let mut pages = Vec::new();
        while pages.is_empty() || request.start != request.end {
            let page = read_page(&self.logs, &request, &pattern).unwrap();
            request = LogRequest { start: page.start, end: page.end, ..request };
            pages.push(page);
        }
        pages
    }

    /// Checks the lines and their times, in both directions and with both extremes of page size.
    #[track_caller]
    fn check(&self, request: LogRequest, expected: &[&str]) {
        for (backward, page_bytes) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
            let pages = self.pages(LogRequest { backward, page_bytes, ..request.clone() });
            let mut chunks = Vec::from_iter(pages.into_iter().flat_map(|page| page.chunks));
            if backward {
                chunks.reverse();
            }

            let mut lines = Vec::new();
            for chunk in chunks {
                let text = String::from_utf8_lossy(&chunk.text).replace('\0', "");
                lines.extend(text.lines().map(|line| format!("{} {line}", chunk.unix_ms())));
            }
            assert_eq!(lines, expected, "backward: {backward}, page_bytes: {page_bytes}");
        }
    }
}

fn grep(pattern: &str) -> LogRequest {
    LogRequest { pattern: pattern.to_owned(), ..LogRequest::default() }
}

#[test]
fn merges_streams_and_filters_whole_lines() {
    let fixture =
        Fixture::new(&[(1, ERR, "a\n"), (1, OUT, "b\nha"), (2, ERR, "C\n"), (3, OUT, "lf\nrest")]);
    fixture.check(grep(""), &["1 a", "1 b", "2 C", "3 half", "3 rest"]);
    fixture.check(grep("(?i)^(c|half)$"), &["2 C", "3 half"]);
    fixture.check(LogRequest { since_unix_ms: 3, ..grep("") }, &["3 half", "3 rest"]);
    fixture.check(LogRequest { since_unix_ms: 3, whole_lines: true, ..grep("") }, &["3 half"]);
    fixture.check(LogRequest { since_unix_ms: 4, ..grep("") }, &[]);
}

#[test]
fn keeps_order_when_the_clock_is_set_back() {
    let fixture = Fixture::new(&[(9, ERR, "a\n"), (2, OUT, "b\n"), (3, ERR, "c\n")]);
    fixture.check(grep(""), &["9 a", "2 b", "3 c"]);
}

#[test]
fn times_survive_rotation_and_deleted_output_is_reported() {
    let text = format!("{}found\n", "filler\n".repeat(20_000));
    let fixture = Fixture::new(&[1, 2, 3, 4].map(|time| (time, OUT, &*text)));
    let method = Method::probe(File::open(&fixture.sandbox).unwrap()).unwrap().unwrap();
    let limits = LogLimits { max_bytes: 128 << 10, pieces: 2 };
    while fixture.stdout().rotate(limits, method).unwrap() > 0 {}

    fixture.check(grep("found"), &["2 found", "3 found", "4 found"]);
    let deleted = |request| fixture.pages(request)[0].stdout_loss.unwrap().deleted_bytes;
    assert_eq!(deleted(grep("")), 256 << 10);
    assert_eq!(deleted(LogRequest { since_unix_ms: 3, ..grep("") }), 0);
}

#[test]
fn endless_line_gives_bounded_pages() {
    let fixture = Fixture::new(&[(1, OUT, &"x".repeat(9 << 20))]);
    assert_eq!(fixture.pages(grep("")).len(), 9);
    assert_eq!(fixture.pages(grep("y")).len(), 2);
}

#[test]
fn skips_a_terabyte_hole() {
    let fixture = Fixture::new(&[(1, OUT, "a\n")]);
    fixture.stdout().file().write_all_at(b"b\n", 1 << 40).unwrap();
    fixture.check(grep("a|b"), &["1 a", "1 b"]);
}

#[test]
fn output_has_no_times_if_their_file_is_missing_or_replaced() {
    let fixture = Fixture::new(&[(1, OUT, "a\n")]);
    let path = fixture.sandbox.path().join(times_name());
    let check = || fixture.check(LogRequest { since_unix_ms: 5, ..grep("") }, &["0 a"]);

    fs::remove_file(&path).unwrap();
    check();
    symlink("/etc/passwd", &path).unwrap();
    check();
    fs::remove_file(&path).unwrap();
    nix::unistd::mkfifo(&path, Mode::S_IRWXU).unwrap();
    check();
}

#[test]
fn refuses_invalid_and_expensive_patterns() {
    assert!(matches!(LinePattern::new("("), Err(PatternError::Invalid(_))));
    assert!(matches!(LinePattern::new("a.{40}b"), Err(PatternError::TooComplex(_))));
    assert!(matches!(LinePattern::new(&"a".repeat(513)), Err(PatternError::TooLong(513))));
    LinePattern::new(r"\bgröße \d+").unwrap();
}
