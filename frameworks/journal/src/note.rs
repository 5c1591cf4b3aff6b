//! The content of a new entry.

use mezzo_free_text::{HIDDEN, hide_message};

use crate::{Kind, Subject};

/// Maximum size of each text of an entry. It suffices for a sentence with a few long names.
const TEXT_BYTES_MAX: usize = 500;

/// The description of a fact or a problem. Its texts must contain no values of variables and no
/// output of tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub(crate) subject: Subject,
    pub(crate) kind: Kind,
    pub(crate) summary: String,
    pub(crate) hint: Option<String>,
    pub(crate) author: Option<String>,
}

impl Note {
    pub fn new(subject: Subject, kind: Kind, summary: impl AsRef<str>) -> Note {
        Note { subject, kind, summary: safe_line(summary.as_ref()), hint: None, author: None }
    }

    /// Adds the command to run next.
    #[must_use]
    pub fn hint(self, command: impl AsRef<str>) -> Note {
        Note { hint: Some(safe_line(command.as_ref())), ..self }
    }

    #[must_use]
    pub fn author(self, author: Option<&str>) -> Note {
        Note { author: author.map(safe_line), ..self }
    }
}

/// Prepares a text for every viewer, and for terminals and chats.
pub(crate) fn safe_line(text: &str) -> String {
    let mut line = text.replace(char::is_control, " ");
    hide_message(&mut line);
    if let Some(start) = line.strip_suffix(HIDDEN) {
        line = format!("{start}the logs name the cause");
    }

    if line.len() > TEXT_BYTES_MAX {
        line = format!("{}…", &line[..line.floor_char_boundary(TEXT_BYTES_MAX)]);
    }
    line
}
