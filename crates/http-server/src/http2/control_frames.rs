//! Rate limit for HTTP/2 control frames, such as pings, settings and priorities.
//!
//! The `h2` crate limits resets, headers and empty data frames, but answers every ping. An
//! unauthenticated peer can occupy a CPU with thousands of small frames per packet. Legitimate
//! peers send control frames in proportion to the data they receive: a window update every few
//! kilobytes, or a ping to measure the round trip. A peer may therefore send control frames at a
//! base rate, plus more in proportion to the bytes that it receives.
//!
//! gRPC clients send window updates at the start of each call, and again for each message they
//! receive, however small. These window updates have a separate allowance, so that they do not use
//! up the rate limit.

use std::time::Duration;

use tokio::time::Instant;

use crate::http2::frame_scanner::{CONTINUATION, DATA, FrameScanner, HEADERS, WINDOW_UPDATE};

/// Number of control frames that a peer may send in one burst. Beyond its allowance, the connection
/// is closed.
const BURST: u64 = 1000;

/// Number of control frames that a peer may send per second, in addition to the frames that it
/// earns by receiving data.
const PER_SECOND: u64 = 100;

/// The peer may send one more control frame for each `BYTES_PER_FRAME` bytes that it receives. The
/// value exceeds the 17 bytes of a ping acknowledgement, so that a flood of pings cannot earn its
/// own allowance.
const BYTES_PER_FRAME: u64 = 64;

/// The peer may send one more WINDOW_UPDATE frame for each `BYTES_PER_UPDATE` bytes that it
/// receives. The value covers the worst case: a gRPC client sends two updates even for the smallest
/// message, which has 16 bytes.
const BYTES_PER_UPDATE: u64 = 8;

/// Maximum allowance, in control frames, that a peer can accumulate and then spend in one burst.
const ALLOWANCE_MAX: u64 = 10_000;

/// Number of WINDOW_UPDATE frames per request that do not count against the peer's rate limit for
/// control frames.
const UPDATES_PER_REQUEST: u64 = 2;

/// Counts the control frames of one connection.
#[derive(Debug)]
pub(crate) struct ControlFrames {
    scanner: FrameScanner,
    allowance: u64,
    /// Number of WINDOW_UPDATE frames that the peer may still send for free. Further updates count
    /// against `allowance`, like other control frames.
    update_allowance: u64,
    /// Bytes sent to the peer that have not raised `allowance` yet. The peer earns one more control
    /// frame for every [`BYTES_PER_FRAME`] bytes.
    sent_bytes: u64,
    /// The time of the last refill of `allowance`. The next refill adds [`PER_SECOND`] control
    /// frames for each full second since then.
    refilled_at: Instant,
}

impl ControlFrames {
    pub(crate) fn new(now: Instant) -> Self {
        ControlFrames {
            scanner: FrameScanner::default(),
            allowance: BURST,
            update_allowance: 0,
            sent_bytes: 0,
            refilled_at: now,
        }
    }

    /// Records that `bytes` bytes were sent to the peer. The more bytes a peer receives, the more
    /// control frames it may send.
    pub(crate) fn record_sent(&mut self, bytes: usize) {
        self.sent_bytes = self.sent_bytes.saturating_add(bytes as u64);
        self.allow_updates(bytes as u64 / BYTES_PER_UPDATE);
    }

    /// Scans received bytes. Returns whether the peer has exceeded the limit.
    pub(crate) fn received(&mut self, now: Instant, mut bytes: &[u8]) -> bool {
        while let Some(frame) = self.scanner.next(&mut bytes) {
            let is_allowed = match frame.kind {
                DATA | CONTINUATION => true,
                HEADERS => {
                    self.allow_updates(UPDATES_PER_REQUEST);
                    true
                }
                WINDOW_UPDATE if self.update_allowance > 0 => {
                    self.update_allowance -= 1;
                    true
                }
                _ => self.try_consume(now),
            };
            if !is_allowed {
                return true;
            }
        }
        false
    }

    fn allow_updates(&mut self, count: u64) {
        self.update_allowance = self.update_allowance.saturating_add(count).min(ALLOWANCE_MAX);
    }

    /// Counts one control frame against the peer's rate limit. Returns `false` if the peer has
    /// exceeded the limit.
    fn try_consume(&mut self, now: Instant) -> bool {
        if self.allowance == 0 {
            let seconds = now.duration_since(self.refilled_at).as_secs();
            self.refilled_at += Duration::from_secs(seconds);
            let earned = self.sent_bytes / BYTES_PER_FRAME;
            self.sent_bytes %= BYTES_PER_FRAME;
            self.allowance =
                seconds.saturating_mul(PER_SECOND).saturating_add(earned).min(ALLOWANCE_MAX);
        }
        let is_allowed = self.allowance > 0;
        self.allowance = self.allowance.saturating_sub(1);
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http2::frame_scanner::HEAD_BYTES;

    const RST_STREAM: u8 = 3;
    const PING: u8 = 6;

    fn frame(kind: u8, payload: usize) -> Vec<u8> {
        let [_, high, middle, low] = (payload as u32).to_be_bytes();
        let mut frame = vec![high, middle, low, kind, 0, 0, 0, 0, 1];
        frame.resize(HEAD_BYTES + payload, 0xff);
        frame
    }

    fn connection(now: Instant) -> ControlFrames {
        let mut frames = ControlFrames::new(now);
        assert!(!frames.received(now, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"));
        frames
    }

    #[test]
    fn detects_flood_at_any_chunk_size() {
        let now = Instant::now();
        let flood = frame(PING, 8).repeat(BURST as usize + 1);
        for size in [1, 7, 16, 17, flood.len()] {
            let mut frames = connection(now);
            let detected_at = flood.chunks(size).position(|part| frames.received(now, part));
            let end_of_last_head = flood.len() - 8;
            assert_eq!(
                detected_at,
                Some(end_of_last_head.div_ceil(size) - 1),
                "in parts of {size}"
            );
        }
    }

    #[test]
    fn does_not_count_headers_or_data() {
        let now = Instant::now();
        let mut frames = connection(now);
        for (kind, payload) in [(HEADERS, 100), (DATA, 16_384), (CONTINUATION, 1)] {
            assert!(!frames.received(now, &frame(kind, payload).repeat(2000)));
        }
        assert!(!frames.received(now, &frame(PING, 8).repeat(BURST as usize)));
    }

    /// Regression test: a framework with 1200 concurrent calls lost its connection.
    #[test]
    fn allows_many_concurrent_grpc_calls() {
        let now = Instant::now();
        let mut frames = connection(now);
        let call = [frame(HEADERS, 50), frame(WINDOW_UPDATE, 4), frame(DATA, 8)].concat();
        let call = [call, frame(WINDOW_UPDATE, 4)].concat();
        assert!(!frames.received(now, &call.repeat(5000)));

        // Simulate 5000 response messages of 16 bytes. A gRPC client answers each with two window
        // updates, which must not exceed the rate limit.
        for _ in 0..5000 {
            frames.record_sent(16);
            assert!(!frames.received(now, &frame(WINDOW_UPDATE, 4).repeat(2)));
        }

        let reset = [frame(HEADERS, 50), frame(RST_STREAM, 4)].concat();
        assert!(frames.received(now, &reset.repeat(3 * BURST as usize)));
    }

    #[test]
    fn allowance_grows_with_time_and_sent_bytes() {
        let now = Instant::now();
        let mut frames = connection(now);
        assert!(!frames.received(now, &frame(PING, 8).repeat(BURST as usize)));
        frames.record_sent(64 * 5000);
        assert!(
            !frames.received(now, &frame(PING, 8).repeat(5000)),
            "the peer may send pings in proportion to the data sent to it"
        );
        let later = now + Duration::from_secs(2);
        assert!(!frames.received(later, &frame(PING, 8).repeat(200)));
        assert!(frames.received(later, &frame(PING, 8)));
    }
}
