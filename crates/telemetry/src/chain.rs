//! Formats an error and its sources as one line.

use std::error::Error;
use std::fmt;

/// An error that is displayed as `error: source: source of the source`. See [`chain`].
#[derive(Clone, Copy)]
pub struct Chain<'a>(&'a dyn Error);

/// Formats an error with all its sources, for logs and command-line errors.
pub fn chain(error: &dyn Error) -> Chain<'_> {
    Chain(error)
}

impl fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = self.0.to_string();
        f.write_str(&previous)?;

        let mut current = self.0;
        while let Some(source) = current.source() {
            let text = source.to_string();
            // Skip a source whose text was just printed. Errors of other crates often include their
            // source in their own message.
            if !previous.ends_with(&text) {
                write!(f, ": {text}")?;
            }
            previous = text;
            current = source;
        }
        Ok(())
    }
}

impl fmt::Debug for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Layer {
        text: &'static str,
        source: Option<Box<Layer>>,
    }

    fn layers(texts: &[&'static str]) -> Layer {
        let (text, rest) = texts.split_first().unwrap();
        let source = (!rest.is_empty()).then(|| Box::new(layers(rest)));
        Layer { text, source }
    }

    #[test]
    fn prints_every_source_once() {
        let print = |texts: &[&'static str]| chain(&layers(texts)).to_string();
        assert_eq!(print(&["a"]), "a");
        assert_eq!(print(&["open the store", "lock", "denied"]), "open the store: lock: denied");
        assert_eq!(print(&["a: b", "b", "c"]), "a: b: c");
    }
}
