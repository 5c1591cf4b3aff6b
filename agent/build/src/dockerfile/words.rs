//! Removes quotes, and replaces variables.

use std::collections::BTreeMap;
use std::str::Chars;

use super::error::Error;

/// Maximum length of a word, which is that of a whole Dockerfile. Each line can double a variable.
const WORD_BYTES_MAX: usize = 1 << 20;
/// Maximum nesting of `${A:-${B}}`, which protects the stack.
const DEPTH_MAX: usize = 32;
/// The names that end after one character, as in a shell.
const SPECIAL_NAMES: &str = "@*#?-$!";
const FORMS: &str = "after the name, write }, :-, :+, :?, -, +, ?, #, %, or /";

/// Returns the first word of `text`, and the text after the following spaces.
pub fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Splits `text` at the spaces that are neither quoted nor escaped. The words keep their quotes.
pub fn split_words(text: &str, escape: char) -> Vec<&str> {
    let mut quote = None;
    let mut is_escaped = false;

    let is_separator = |character: char| {
        match character {
            _ if is_escaped => is_escaped = false,
            _ if quote == Some(character) => quote = None,
            _ if character == escape && quote != Some('\'') => is_escaped = true,
            '"' | '\'' if quote.is_none() => quote = Some(character),
            _ => return quote.is_none() && character.is_whitespace(),
        }
        false
    };
    text.split(is_separator).filter(|word| !word.is_empty()).collect()
}

/// The values of `ARG` and `ENV` at one place of a Dockerfile.
#[derive(Clone, Debug)]
pub struct Variables {
    pub values: BTreeMap<String, String>,
    pub escape: char,
}

impl Variables {
    /// Returns the value of a word.
    pub fn expand(&self, word: &str) -> Result<String, Error> {
        self.reader(word, self.escape, true).read(None, Escapes::Removed)
    }

    /// Returns the content of a here-document, in which quotes are ordinary characters.
    pub fn expand_document(&self, text: &str) -> Result<String, Error> {
        self.reader(text, '\\', false).read(None, Escapes::Removed)
    }

    fn reader<'a>(&'a self, text: &'a str, escape: char, has_quotes: bool) -> Reader<'a> {
        Reader { rest: text.chars(), values: &self.values, escape, has_quotes, depth: 0 }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    Removed,
    /// In a pattern, whose matcher needs them.
    Kept,
}

struct Reader<'a> {
    rest: Chars<'a>,
    values: &'a BTreeMap<String, String>,
    escape: char,
    has_quotes: bool,
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Reads up to the character `end`, or else to the end of the text.
    fn read(&mut self, end: Option<char>, escapes: Escapes) -> Result<String, Error> {
        let mut result = String::new();
        let mut quote = None;

        while let Some(character) = self.rest.next() {
            match character {
                _ if quote == Some(character) => quote = None,
                _ if quote == Some('\'') => result.push(character),
                _ if quote.is_none() && end == Some(character) => return Ok(result),
                '"' | '\'' if quote.is_none() && self.has_quotes => quote = Some(character),
                '$' => result += &self.read_variable()?,
                _ if character == self.escape => {
                    // Within double quotes, most characters need no escape, and keep it.
                    let is_escape = quote.is_none() || self.is_next(&['"', '$', character]);
                    if !is_escape || escapes == Escapes::Kept {
                        result.push(character);
                    }
                    if is_escape {
                        result.extend(self.rest.next());
                    }
                }
                _ => result.push(character),
            }

            if result.len() > WORD_BYTES_MAX {
                return Err(Error::Limit { what: "bytes in a value", limit: WORD_BYTES_MAX });
            }
        }

        match quote.or(end) {
            Some(missing) => Err(Error::Unclosed(missing.to_string())),
            None => Ok(result),
        }
    }

    /// Reads the text after a `$`.
    fn read_variable(&mut self) -> Result<String, Error> {
        if !self.skip('{') {
            return Ok(match self.read_name() {
                "" => "$".to_owned(),
                name => self.values.get(name).cloned().unwrap_or_default(),
            });
        }

        if self.depth == DEPTH_MAX {
            return Err(Error::Limit { what: "nested variables", limit: DEPTH_MAX });
        }
        self.depth += 1;
        let value = self.read_braces();
        self.depth -= 1;
        value
    }

    /// Reads the text after a `${`.
    fn read_braces(&mut self) -> Result<String, Error> {
        let name = self.read_name();
        let has_colon = self.skip(':');
        let value = self.values.get(name).filter(|value| !(has_colon && value.is_empty()));
        let text = value.map_or("", String::as_str);

        let operator = self.rest.next().ok_or_else(|| Error::Unclosed("}".to_owned()))?;
        match operator {
            _ if name.is_empty() => Err(Error::invalid("variable", name, "it needs a name")),
            '-' | '+' | '?' => {
                let word = self.read(Some('}'), Escapes::Removed)?;
                match (operator, value) {
                    ('-', None) | ('+', Some(_)) => Ok(word),
                    ('?', None) => {
                        let message =
                            if word.is_empty() { "needs a value".to_owned() } else { word };
                        Err(Error::RequiredVariable { name: name.to_owned(), message })
                    }
                    _ => Ok(text.to_owned()),
                }
            }
            '}' if !has_colon => Ok(text.to_owned()),
            '#' | '%' if !has_colon => {
                let is_longest = self.skip(operator);
                let pattern = Pattern::new(&self.read(Some('}'), Escapes::Kept)?);
                Ok(pattern.trim(text, operator == '%', is_longest))
            }
            '/' if !has_colon => {
                let count = if self.skip('/') { usize::MAX } else { 1 };
                let pattern = Pattern::new(&self.read(Some('/'), Escapes::Kept)?);
                Ok(pattern.replace(text, &self.read(Some('}'), Escapes::Kept)?, count))
            }
            _ => Err(Error::invalid("use of the variable", name, FORMS)),
        }
    }

    fn read_name(&mut self) -> &'a str {
        let text = self.rest.as_str();
        let rest = match text.chars().next() {
            Some(first) if SPECIAL_NAMES.contains(first) => &text[1..],
            Some(first) if first.is_numeric() => text.trim_start_matches(char::is_numeric),
            _ => text.trim_start_matches(|next: char| next.is_alphanumeric() || next == '_'),
        };
        self.rest = rest.chars();
        &text[..text.len() - rest.len()]
    }

    fn is_next(&self, characters: &[char]) -> bool {
        self.rest.as_str().starts_with(characters)
    }

    /// Consumes the next character if it is `expected`, and returns whether it was.
    fn skip(&mut self, expected: char) -> bool {
        self.is_next(&[expected]) && self.rest.next().is_some()
    }
}

/// The pattern of `${A#pattern}` and its relatives.
struct Pattern(Vec<Wildcard>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wildcard {
    AnyText,
    AnyCharacter,
    Exactly(char),
}

impl Pattern {
    fn new(text: &str) -> Pattern {
        let mut characters = text.chars();
        let mut wildcards = Vec::new();
        while let Some(character) = characters.next() {
            wildcards.push(match character {
                '*' => Wildcard::AnyText,
                '?' => Wildcard::AnyCharacter,
                '\\' => Wildcard::Exactly(characters.next().unwrap_or(character)),
                _ => Wildcard::Exactly(character),
            });
        }
        Pattern(wildcards)
    }

    /// Removes the shortest or the longest match from one end of `text`.
    fn trim(mut self, text: &str, is_at_end: bool, is_longest: bool) -> String {
        let mut characters = Vec::from_iter(text.chars());
        if is_at_end {
            characters.reverse();
            self.0.reverse();
        }

        let lengths = self.match_lengths(&characters);
        let length = if is_longest { lengths.last() } else { lengths.first() };
        let rest = characters[length.copied().unwrap_or(0)..].iter();
        if is_at_end { rest.rev().collect() } else { rest.collect() }
    }

    /// Replaces the first `count` matches. Stops early if the result exceeds the limit for words.
    fn replace(&self, text: &str, replacement: &str, mut count: usize) -> String {
        let characters = Vec::from_iter(text.chars());
        let mut rest = characters.as_slice();
        let mut result = String::new();

        while let [first, after @ ..] = rest
            && result.len() <= WORD_BYTES_MAX
        {
            if count > 0
                && let Some(&length @ 1..) = self.match_lengths(rest).last()
            {
                result += replacement;
                rest = &rest[length..];
                count -= 1;
            } else {
                result.push(*first);
                rest = after;
            }
        }
        result
    }

    /// Returns the lengths of all beginnings of `text` that match, in ascending order.
    fn match_lengths(&self, text: &[char]) -> Vec<usize> {
        let mut lengths = vec![0];
        for wildcard in &self.0 {
            let Some(&shortest) = lengths.first() else { break };
            let accepts = |length: &usize| match wildcard {
                Wildcard::Exactly(character) => text.get(*length) == Some(character),
                _ => *length < text.len(),
            };

            lengths = match wildcard {
                Wildcard::AnyText => (shortest..=text.len()).collect(),
                _ => lengths.into_iter().filter(accepts).map(|length| length + 1).collect(),
            };
        }
        lengths
    }
}
