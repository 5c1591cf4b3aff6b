//! The output of a task and the file of its times, both of which the task can write.

use std::fs::{self, File};

use mezzo_agent_containerizer::sandbox::OUTPUTS;
use mezzo_agent_containerizer::sandbox::log::{Log, LogLocks};
use mezzo_agent_containerizer::sandbox::search::{LinePattern, read_page};
use mezzo_proto::v1::agent::LogRequest;

use crate::{join, pieces};

/// Checks that the pages have each byte of output once and in order, whatever the times are.
pub(crate) fn pages(data: &[u8]) {
    let mut contents = [const { Vec::<u8>::new() }; 3];
    for (kind, piece) in pieces(data) {
        contents[usize::from(kind % 3)].extend(piece);
    }

    let sandbox = tempfile::tempdir().expect("the directory should be created");
    for (name, content) in ["stdout", "stderr", ".log-times"].iter().zip(&contents) {
        fs::write(sandbox.path().join(name), content).expect("the file should be written");
    }
    let logs = OUTPUTS.map(|name| {
        Log::open(File::open(&sandbox).ok()?.into(), name, None, LogLocks::default()).ok()
    });

    let pattern = LinePattern::new("").expect("the pattern should be valid");
    for backward in [false, true] {
        let mut request = LogRequest { backward, page_bytes: 200, ..LogRequest::default() };
        let mut texts = [Vec::new(), Vec::new()];
        loop {
            let page = read_page(&logs, &request, &pattern).expect("the page should be read");
            for chunk in page.chunks {
                let text = &mut texts[usize::from(chunk.is_stderr)];
                let index = if backward { 0 } else { text.len() };
                text.splice(index..index, chunk.text);
            }
            if page.start == page.end {
                break;
            }
            request = LogRequest { start: page.start, end: page.end, ..request };
        }
        assert_eq!(texts, contents[..2]);
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let marks = [[1, 0, 0], [2, 4, 0], [2, 6, 3], [5, 9, 3], [9, 14, 6]];
    let times = marks.into_iter().flatten().flat_map(u64::to_ne_bytes).collect();
    vec![join(&[
        (0, b"one\ntwo\n\nthree\nrest".to_vec()),
        (1, b"ab\ncd\nef\n".to_vec()),
        (2, times),
    ])]
}
