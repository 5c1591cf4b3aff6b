//! One output file of a container, and the progress of its shipping.

use std::ops::Range;

use mezzo_agent_containerizer::sandbox::log::Span;
use mezzo_proto::storage::v1::LogStreamRecord;
use mezzo_telemetry::{Counter, Gauge, Metrics};
use tokio::sync::watch;

/// Sums over all streams.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    lag_bytes: Gauge,
    skipped_bytes: Counter,
}

impl Totals {
    pub(super) fn register(metrics: &Metrics) -> Totals {
        Totals {
            lag_bytes: metrics.gauge("slave/log_sink_lag_bytes"),
            skipped_bytes: metrics.counter("slave/log_sink_skipped_bytes"),
        }
    }
}

/// Positions in a stream. They count bytes from the container's first write, regardless of
/// rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// End of the output that is not repeated after a broken connection.
    settled: u64,
    /// Start of the next chunk.
    pub(super) sent: u64,
    /// Highest value of `sent`, so that a repetition does not count the same gap again.
    furthest: u64,
    /// End of the output when it was last measured.
    pub(super) end: u64,
    /// True if `end` was measured after the container ended.
    pub(super) is_complete: bool,
    /// Number of repetitions, which tells a follower to read the same position again.
    rewinds: u64,
}

impl Progress {
    fn at(start: u64) -> Progress {
        Progress {
            settled: start,
            sent: start,
            furthest: start,
            end: start,
            is_complete: false,
            rewinds: 0,
        }
    }

    pub(super) fn lag_bytes(self) -> u64 {
        self.end.saturating_sub(self.sent)
    }

    pub(super) fn is_finished(self) -> bool {
        self.is_complete && self.settled >= self.end
    }
}

/// The state that a follower shares with the sender.
#[derive(Debug)]
pub(super) struct Stream {
    /// The record with which the stream was opened.
    pub(super) record: LogStreamRecord,
    progress: watch::Sender<Progress>,
    totals: Totals,
}

impl Stream {
    pub(super) fn new(record: LogStreamRecord, totals: Totals) -> Stream {
        Stream { progress: watch::Sender::new(Progress::at(record.position)), record, totals }
    }

    pub(super) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Waits until the progress differs from `known`.
    pub(super) async fn changed_from(&self, known: Progress) {
        // The channel cannot close, because `self` owns its sender.
        let _ = self.progress.subscribe().wait_for(|progress| *progress != known).await;
    }

    /// Records the size of the output. `span` is `None` if the file is gone.
    pub(super) fn measured(&self, span: Option<Span>, is_complete: bool) {
        self.update(|progress| {
            if let Some(span) = span {
                if span.end < progress.end {
                    // The task has truncated its file, so the file's contents are new.
                    self.count_gap(progress, progress.end);
                    *progress = Progress::at(span.unrotated);
                }
                progress.end = span.end;
            }
            progress.is_complete = is_complete;
        });
    }

    /// Marks `range` as sent. Returns false if the stream has been rewound since it was read at
    /// `requested`.
    pub(super) fn advance(&self, requested: u64, range: Range<u64>) -> bool {
        let mut is_next = false;
        self.update(|progress| {
            is_next = progress.sent == requested;
            if is_next {
                self.count_gap(progress, range.start);
                progress.sent = range.end;
                progress.furthest = progress.furthest.max(range.end);
            }
        });
        is_next
    }

    /// Excludes the output before `position` from repetitions.
    pub(super) fn settle(&self, position: u64) {
        self.update(|progress| progress.settled = position.min(progress.sent));
    }

    /// Repeats the output that is not settled.
    pub(super) fn rewind(&self) {
        self.update(|progress| {
            progress.sent = progress.settled;
            progress.rewinds += 1;
        });
    }

    /// Skips the remaining output.
    pub(super) fn abandon(&self) {
        self.update(|progress| {
            self.count_gap(progress, progress.end);
            *progress = Progress::at(progress.end);
        });
    }

    fn count_gap(&self, progress: &Progress, gap_end: u64) {
        self.totals.skipped_bytes.add(gap_end.saturating_sub(progress.furthest));
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.progress.send_modify(|progress| {
            let old_lag = progress.lag_bytes();
            change(progress);
            self.totals.lag_bytes.add(progress.lag_bytes() as f64 - old_lag as f64);
        });
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.totals.lag_bytes.add(-(self.progress().lag_bytes() as f64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream_of(end: u64) -> Stream {
        let stream = Stream::new(LogStreamRecord::default(), Totals::default());
        stream.measured(Some(Span { oldest: 0, unrotated: 0, end }), true);
        stream
    }

    #[test]
    fn repetition_starts_at_settled_position_and_counts_gaps_once() {
        let stream = stream_of(100);
        assert!(stream.advance(0, 0..10) && stream.advance(10, 40..50));
        stream.settle(10);
        stream.rewind();
        assert_eq!(stream.totals.lag_bytes.get(), 90.0);
        assert!(!stream.advance(50, 50..100), "the chunk was read before the connection broke");
        assert!(stream.advance(10, 40..100));
        assert_eq!(stream.totals.skipped_bytes.get(), 30);
        assert!(!stream.progress().is_finished());
        stream.settle(100);
        assert!(stream.progress().is_finished());
    }

    #[test]
    fn truncated_file_is_sent_from_its_start() {
        let stream = stream_of(100);
        stream.advance(0, 0..80);
        stream.measured(Some(Span { oldest: 0, unrotated: 0, end: 5 }), true);
        stream.settle(80);
        assert!(!stream.progress().is_finished());
        assert_eq!(stream.totals.lag_bytes.get(), 5.0);
        assert_eq!(stream.totals.skipped_bytes.get(), 20);
    }
}
