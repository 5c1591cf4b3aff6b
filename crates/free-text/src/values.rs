//! The choice between showing and hiding free text.

use std::borrow::Cow;

use mezzo_types::MesosPhrase;

/// The replacement of a hidden text.
pub const HIDDEN: &str = "(hidden)";

/// A value that contains free text.
pub trait FreeText {
    /// Replaces each free text by [`HIDDEN`]. Names and the lengths of lists stay.
    fn hide(&mut self);
}

impl FreeText for String {
    fn hide(&mut self) {
        HIDDEN.clone_into(self);
    }
}

impl<T: FreeText> FreeText for Option<T> {
    fn hide(&mut self) {
        if let Some(value) = self {
            value.hide();
        }
    }
}

impl<T: FreeText> FreeText for Vec<T> {
    fn hide(&mut self) {
        for item in self {
            item.hide();
        }
    }
}

/// The treatment of free text in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    Shown,
    Hidden,
}

impl Values {
    pub fn shown_if(condition: bool) -> Self {
        if condition { Self::Shown } else { Self::Hidden }
    }

    /// Changes `value` into the form that the reader may see.
    pub fn apply(self, value: &mut impl FreeText) {
        if self == Self::Hidden {
            value.hide();
        }
    }

    /// Returns the form of `value` that the reader may see.
    pub fn of<T: FreeText + Clone>(self, value: &T) -> Cow<'_, T> {
        let mut visible = Cow::Borrowed(value);
        if self == Self::Hidden {
            visible.to_mut().hide();
        }
        visible
    }

    /// Returns the form of a status message that the reader may see; see [`hide_message`].
    pub fn of_message(self, message: &str) -> String {
        let mut visible = message.to_owned();
        if self == Self::Hidden {
            hide_message(&mut visible);
        }
        visible
    }
}

/// Hides the cause of a failed launch in a status message, or in a sentence that includes such a
/// message. The cause can quote a URI, a template, or a volume plugin's answer to its options.
/// Nothing marks the end of the cause, so the rest of the sentence is hidden too.
pub fn hide_message(message: &mut String) {
    let opening = format!("{}: ", MesosPhrase::LaunchFailed);
    if let Some(start) = message.find(&opening) {
        message.replace_range(start + opening.len().., HIDDEN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_only_the_cause_of_a_failed_launch() {
        let failure = "on a: Failed to launch container: failed to fetch `/hunter2`";
        let exit = "Command exited with status 1";

        assert_eq!(
            Values::Hidden.of_message(failure),
            "on a: Failed to launch container: (hidden)"
        );
        assert_eq!(Values::Hidden.of_message(exit), exit);
        assert_eq!(Values::Shown.of_message(failure), failure);
    }
}
