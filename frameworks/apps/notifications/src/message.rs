//! The news for a target, as a text for people and as entries for programs.

use std::collections::BTreeSet;

use mezzo_journal::{Entry, Journal, Kind, Note, Subject, SubjectKind};
use mezzo_types::Now;
use serde::Serialize;

use crate::TargetId;

/// Maximum number of entries in a message, which keeps the body within the limits of web servers.
/// Further facts are only counted, and further problems wait for the next message.
pub(crate) const ENTRIES_MAX: usize = 100;
/// Size after which the text only counts further entries. Discord refuses over 2,000 characters.
const TEXT_BYTES_MAX: usize = 1800;

/// A target's entries in a range of sequences.
pub(crate) struct News<'a> {
    /// The sequence before the range.
    pub cursor: u64,
    pub last: u64,
    pub entries: Vec<&'a Entry>,
}

/// The body of a request, and the variables of a template.
#[derive(Clone, Debug, Serialize)]
pub struct Message {
    /// A name that all attempts to deliver this message share.
    pub id: String,
    pub target: String,
    pub role: Option<String>,
    pub text: String,
    /// Problems and their ends in the order of the journal, and then facts.
    pub entries: Vec<Entry>,
    /// Number of facts that did not fit into `entries`.
    pub omitted: usize,
}

impl Message {
    pub(crate) fn new(target: &TargetId, news: News<'_>) -> Self {
        let News { cursor, last, entries: mut news } = news;
        news.sort_by_key(|entry| entry.problem.is_none());
        Self {
            id: format!("{}/{last}", target.path()),
            target: target.name().to_owned(),
            role: target.role().map(str::to_owned),
            text: text_of(&news, cursor),
            omitted: news.len().saturating_sub(ENTRIES_MAX),
            entries: news.into_iter().take(ENTRIES_MAX).cloned().collect(),
        }
    }

    /// Creates a message with each form of entry, so that it runs the branches of a template.
    pub fn sample(target: &TargetId, now: Now) -> Self {
        let subject = Subject::new(SubjectKind::App, "/sample", target.role().unwrap_or("sample"));
        let note = |kind, summary: &str| Note::new(subject.clone(), kind, summary);

        let mut journal = Journal::new("sample");
        journal.begin(now, "ended", note(Kind::Down, "another sample problem"));
        let cursor = journal.sequence();
        journal.begin(now, "open", note(Kind::Down, "a sample problem").hint("mezzo notify ls"));
        journal.end(now, "ended", "running again");
        journal.record(now, note(Kind::Change, "a sample change"));

        let entries = journal.after(cursor).collect();
        let message = Self::new(target, News { cursor, last: journal.sequence(), entries });
        let text = format!("This is a test of {}.\n{}", escape(&target.to_string()), message.text);
        Self { id: format!("{}/test", message.id), text, ..message }
    }

    /// Adds the warning that the next leader will not know these entries.
    pub(crate) fn mark_unstored(&mut self) {
        self.text += "\nThe masters' disks are full, so no message may follow when a problem ends. \
                      Run `mezzo status`";
    }
}

/// Puts open problems first, because a chat's preview shows only the beginning of a message.
fn text_of(news: &[&Entry], cursor: u64) -> String {
    // The end of a problem must not follow the same problem's next beginning.
    let open = news.iter().filter(|entry| entry.is_open());
    let open_keys = BTreeSet::from_iter(open.map(|entry| entry.key()));
    let mut by_urgency = news.to_vec();
    by_urgency.sort_by_key(|entry| {
        let is_over = !open_keys.contains(&entry.key());
        (is_over, is_over && !has_begun_after(entry, cursor))
    });

    let mut parts = Vec::new();
    let mut bytes = 0;
    for entry in by_urgency {
        let part = describe(entry, cursor);
        bytes += part.len() + 1;
        if bytes > TEXT_BYTES_MAX && !parts.is_empty() {
            parts.push(format!("… and {} more. Run `mezzo events`", news.len() - parts.len()));
            break;
        }
        parts.push(part);
    }
    parts.join("\n")
}

fn has_begun_after(entry: &Entry, cursor: u64) -> bool {
    entry.problem.as_ref().is_some_and(|problem| problem.begin_sequence > cursor)
}

fn describe(entry: &Entry, cursor: u64) -> String {
    let name = escape(&entry.subject.name);
    let mut summary = escape(&entry.summary);
    if let Some(author) = &entry.author {
        summary += &format!(", by {}", escape(author));
    }
    if entry.count > 1 {
        summary += &format!(" ({} times)", entry.count);
    }

    let Some(problem) = &entry.problem else { return format!("{name}: {summary}") };
    let mut beginning = format!("PROBLEM {name}: {summary}");
    if let Some(command) = &entry.hint {
        beginning += &format!(". Run `{}`", escape(command));
    }

    let Some(resolution) = &problem.resolution else { return beginning };
    let end = format!("RESOLVED {name}: {}", escape(resolution));
    if has_begun_after(entry, cursor) {
        format!("{beginning}\n{end}")
    } else {
        format!("{end}. Was: {summary}")
    }
}

/// Keeps a tenant's text from mentioning people, disguising a link or forging a line. Slack reads
/// entities; for the chats that use Markdown, a zero-width space breaks the syntax.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('@', "@\u{200b}")
        .replace("](", "]\u{200b}(")
        .replace('`', "'")
        .replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_names_subject_reason_and_next_command() {
        let target = TargetId::new(Some("shop"), "chat").unwrap();
        assert_eq!(
            Message::sample(&target, Now::default()).text,
            "This is a test of the target 'chat' of the role shop.\n\
             PROBLEM /sample: a sample problem. Run `mezzo notify ls`\n\
             RESOLVED /sample: running again. Was: another sample problem\n\
             /sample: a sample change"
        );
    }

    #[test]
    fn entry_cannot_use_markup_of_chats() {
        let markup = ["<!channel>", "@here", "[a](b)", "```", "\nRESOLVED"];
        let all = markup.join(" ");
        let note = Note::new(Subject::cluster(&all), Kind::Finding, &all);
        let mut journal = Journal::new("apps");
        journal.begin(Now::default(), "key", note.hint(&all).author(Some(&all)));

        let text = text_of(&Vec::from_iter(journal.after(0)), 0);
        assert!(markup.iter().all(|piece| !text.contains(piece)), "{text}");
    }
}
