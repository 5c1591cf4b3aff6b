//! Turns output into syslog messages (RFC 5424), each preceded by its length (RFC 6587).
//!
//! The time is that at which the task wrote the line, or else that at which the agent read it.
//! `position` is the number of bytes of the stream before the line, and `partial="true"` marks a
//! line that continues in the next message. Unlike a task id, the `container` is never reused. A
//! custom executor has one output for all its tasks, with the executor's name and id.

use jiff::Timestamp;
use mezzo_proto::storage::v1::LogStreamRecord;

/// Maximum length of a message's text. Longer lines are split.
const LINE_BYTES_MAX: usize = 16 << 10;
/// Size at which a chunk takes no further message. Headers can be hundreds of times as long as
/// their lines.
const CHUNK_BYTES: usize = 128 << 10;
/// Facility `user` with severity `info`, and the version of the format.
const PRIORITY_AND_VERSION: &str = "<14>1";
/// The same for all tasks, so that a task cannot pose as a program such as `sshd`.
const APP_NAME: &str = "mezzo-task";
/// Id of the structured data. Mezzo has no enterprise number, and RFC 5612 reserves this number for
/// examples.
const DATA_ID: &str = "mezzo@32473";

/// The part of a message between its time and its position.
pub(super) struct Header(String);

impl Header {
    pub(super) fn new(hostname: &str, record: &LogStreamRecord) -> Header {
        let host = hostname.replace(|character: char| !character.is_ascii_graphic(), "_");
        let stream = &record.stream;

        let mut text = format!("{host} {APP_NAME} - {stream} [{DATA_ID}");
        for (name, value) in [
            ("role", &record.role),
            ("framework", &record.framework_id),
            ("task_name", &record.task_name),
            ("task_id", &record.task_id),
            ("container", &record.container_id),
            ("stream", stream),
        ] {
            text.extend([" ", name, "=\"", &escape(value), "\""]);
        }
        Header(text)
    }

    /// Encodes the first lines of `output`, which starts at `position`. Returns the messages, and
    /// the number of bytes of `output` that they cover. An unfinished line is left for later,
    /// unless `is_last` says that no output follows. `time_at` returns the time of a position, and
    /// the position at which that time ends.
    pub(super) fn encode(
        &self,
        position: u64,
        output: &[u8],
        is_last: bool,
        time_at: impl Fn(u64) -> (Timestamp, u64),
    ) -> (Vec<u8>, u64) {
        let mut start = String::new();
        let mut time_end = 0;
        let mut messages = Vec::new();
        let mut used = 0;

        while messages.len() < CHUNK_BYTES
            && let Some((text, ending)) = first_line(&output[used..], is_last)
        {
            let line_end = used + text.len() + usize::from(ending == Ending::Newline);
            let last_position = position + line_end as u64 - 1;
            if last_position >= time_end {
                let (time, end) = time_at(last_position);
                start = format!("{PRIORITY_AND_VERSION} {time:.6} {}", self.0);
                time_end = end;
            }

            let mark = if ending == Ending::Split { " partial=\"true\"" } else { "" };
            let fields = format!(" position=\"{}\"{mark}] ", position + used as u64);
            let length = format!("{} ", start.len() + fields.len() + text.len());
            for part in [length.as_bytes(), start.as_bytes(), fields.as_bytes(), text] {
                messages.extend_from_slice(part);
            }
            used = line_end;
        }
        (messages, used as u64)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Newline,
    /// The line continues in the next message.
    Split,
    EndOfOutput,
}

fn first_line(output: &[u8], is_last: bool) -> Option<(&[u8], Ending)> {
    if let Some(end) = output.iter().take(LINE_BYTES_MAX + 1).position(|byte| *byte == b'\n') {
        return Some((&output[..end], Ending::Newline));
    }
    if output.len() > LINE_BYTES_MAX {
        // Keep a UTF-8 character whole. It has at most three continuation bytes.
        let starts_character = |index: &usize| output[*index] & 0xc0 != 0x80;
        let end = (LINE_BYTES_MAX - 3..=LINE_BYTES_MAX).rfind(starts_character);
        return Some((&output[..end.unwrap_or(LINE_BYTES_MAX)], Ending::Split));
    }
    (is_last && !output.is_empty()).then_some((output, Ending::EndOfOutput))
}

/// Escapes a parameter's value. Also replaces control characters, with which a name could forge
/// lines in a file.
fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for character in value.chars() {
        if matches!(character, '"' | '\\' | ']') {
            escaped.push('\\');
        }
        escaped.push(if character.is_control() { ' ' } else { character });
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(output: &str, is_last: bool) -> (String, u64) {
        let time_at = |position| (Timestamp::from_second(position as i64).unwrap(), position + 1);
        let (messages, used) =
            Header("[".to_owned()).encode(0, output.as_bytes(), is_last, time_at);
        (String::from_utf8(messages).unwrap(), used)
    }

    #[test]
    fn task_name_cannot_forge_fields() {
        let task_name = "\\\" role=\"x\"]\n".to_owned();
        let record = LogStreamRecord { task_name, stream: "stderr".into(), ..Default::default() };
        let expected = concat!(
            r#"a_b mezzo-task - stderr [mezzo@32473 role="" framework="" "#,
            r#"task_name="\\\" role=\"x\"\] " task_id="" container="" stream="stderr""#
        );
        assert_eq!(Header::new("a b", &record).0, expected);
    }

    #[test]
    fn unfinished_line_waits_for_end_of_task() {
        let first = r#"51 <14>1 1970-01-01T00:00:01.000000Z [ position="0"] a"#;
        assert_eq!(encode("a\nb", false), (first.to_owned(), 2));
        let second = r#"51 <14>1 1970-01-01T00:00:02.000000Z [ position="2"] b"#;
        assert_eq!(encode("a\nb", true), (format!("{first}{second}"), 3));
    }

    #[test]
    fn long_line_is_split_between_characters() {
        let start = "x".repeat(LINE_BYTES_MAX - 1);
        assert!(!encode(&format!("{start}x\n"), false).0.contains("partial"));
        let (messages, _) = encode(&format!("{start}é\n"), false);
        assert!(messages.contains(&format!(r#" partial="true"] {start}56 <14>1"#)));
        assert!(messages.ends_with(r#"[ position="16383"] é"#));
    }

    #[test]
    fn empty_lines_do_not_inflate_a_chunk() {
        assert!(encode(&"\n".repeat(CHUNK_BYTES), true).0.len() < CHUNK_BYTES + 100);
    }
}
