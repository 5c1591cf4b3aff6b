//! The text syntax of values, shared by `--resources` and `--attributes`, and its errors.

use std::fmt;

use crate::{ItemSet, Ranges, Scalar};

/// A syntax error and its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// Position in characters, starting at 1.
    pub column: usize,
    /// The text found at that position; empty at the end of the input.
    pub found: String,
    /// Description of the expected input.
    pub expected: String,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "column {}: expected {}, found ", self.column, self.expected)?;
        match self.found.as_str() {
            "" => f.write_str("nothing"),
            found => write!(f, "`{found}`"),
        }
    }
}

impl std::error::Error for SyntaxError {}

/// A substring and its position in the whole text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    whole: &'a str,
    start: usize,
    end: usize,
}

impl<'a> Span<'a> {
    pub(crate) fn new(whole: &'a str) -> Span<'a> {
        Span { whole, start: 0, end: whole.len() }
    }

    pub(crate) fn text(self) -> &'a str {
        &self.whole[self.start..self.end]
    }

    pub(crate) fn is_empty(self) -> bool {
        self.start == self.end
    }

    fn slice(self, from: usize, to: usize) -> Span<'a> {
        Span { whole: self.whole, start: self.start + from, end: self.start + to }
    }

    /// Trims whitespace. A blank span becomes an empty span at its end.
    pub(crate) fn trim(self) -> Span<'a> {
        let text = self.text();
        let from = text.len() - text.trim_start().len();
        let length = text.trim().len();
        self.slice(from, from + length)
    }

    /// Splits the span at each character that matches `separator`.
    pub(crate) fn split(self, separator: impl Fn(char) -> bool) -> Vec<Span<'a>> {
        let mut parts = Vec::new();
        let mut from = 0;
        for (offset, character) in
            self.text().char_indices().filter(|&(_, character)| separator(character))
        {
            parts.push(self.slice(from, offset));
            from = offset + character.len_utf8();
        }
        parts.push(self.slice(from, self.text().len()));
        parts
    }

    /// Splits at the first `separator`.
    pub(crate) fn split_once(self, separator: char) -> Option<(Span<'a>, Span<'a>)> {
        let offset = self.text().find(separator)?;
        Some((self.slice(0, offset), self.slice(offset + separator.len_utf8(), self.text().len())))
    }

    /// Returns the text between the delimiters. The span must start with `open`.
    fn inside(self, open: char, close: char, description: &str) -> Result<Span<'a>, SyntaxError> {
        let text = self.text();
        if let Some(offset) = text.find(close)
            && offset + 1 < text.len()
        {
            return Err(self
                .slice(offset + 1, text.len())
                .trim()
                .expected(format!("nothing after the `{close}`")));
        }

        match text.strip_suffix(close) {
            Some(_) => Ok(self.slice(open.len_utf8(), text.len() - close.len_utf8())),
            None => Err(self.end_span().expected(format!("`{close}` at the end of {description}"))),
        }
    }

    /// Returns the empty span at the end of this span.
    pub(crate) fn end_span(self) -> Span<'a> {
        Span { start: self.end, ..self }
    }

    /// Builds an error that points at this span.
    pub(crate) fn expected(self, expected: impl Into<String>) -> SyntaxError {
        SyntaxError {
            column: self.whole[..self.start].chars().count() + 1,
            found: self.text().to_owned(),
            expected: expected.into(),
        }
    }
}

/// A parsed value.
pub(crate) enum Literal<'a> {
    Scalar(Scalar),
    Ranges(Ranges),
    Set(ItemSet),
    /// Text that is not a number, ranges or a set.
    Text(Span<'a>),
}

/// Parses a value: ranges after `[`, a set after `{`, otherwise a number or text.
pub(crate) fn parse_literal(span: Span<'_>) -> Result<Literal<'_>, SyntaxError> {
    let span = span.trim();
    match span.text().as_bytes().first() {
        Some(b'[') => parse_ranges(span).map(Literal::Ranges),
        Some(b'{') => parse_set(span).map(Literal::Set),
        _ => Ok(parse_scalar(span)?.map_or(Literal::Text(span), Literal::Scalar)),
    }
}

/// Parses a decimal number. Returns `None` for other text, including `inf` and `nan`.
fn parse_scalar(span: Span<'_>) -> Result<Option<Scalar>, SyntaxError> {
    let text = span.text();
    let looks_numeric =
        |byte: u8| byte.is_ascii_digit() || matches!(byte, b'.' | b'+' | b'-' | b'e' | b'E');
    if !text.bytes().all(looks_numeric) || !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    let Ok(value) = text.parse::<f64>() else {
        return Ok(None);
    };
    checked_scalar(span, value).map(Some)
}

/// Converts the `value` that was read from `span`.
pub(crate) fn checked_scalar(span: Span<'_>, value: f64) -> Result<Scalar, SyntaxError> {
    let scalar =
        Scalar::from_f64(value).map_err(|_| span.expected("an amount of at most 10^12"))?;
    if value < 0.0 {
        return Err(span.expected("an amount that is not negative"));
    }
    if value != 0.0 && scalar.is_zero() {
        return Err(span.expected("0 or at least 0.001 (amounts have three decimals)"));
    }
    Ok(scalar)
}

const EXPECTED_RANGE: &str = "a range `BEGIN-END` of whole numbers";

fn parse_ranges(span: Span<'_>) -> Result<Ranges, SyntaxError> {
    let inside = span.inside('[', ']', "the ranges")?;
    if inside.trim().is_empty() {
        return Ok(Ranges::new());
    }

    let mut pairs = Vec::new();
    for part in inside.split(|character| character == ',') {
        let part = part.trim();
        let (begin, end) = part.split_once('-').ok_or_else(|| part.expected(EXPECTED_RANGE))?;
        let begin = parse_number(begin)?;
        let end = parse_number(end)?;
        if begin > end {
            return Err(part.expected("a range that does not end before it begins"));
        }
        pairs.push((begin, end));
    }
    Ranges::from_pairs(pairs).map_err(|error| span.expected(error.to_string()))
}

fn parse_number(span: Span<'_>) -> Result<u64, SyntaxError> {
    let span = span.trim();
    let digits = span.text();
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return digits
            .parse()
            .map_err(|_| span.expected(format!("a whole number of at most {}", u64::MAX)));
    }
    Err(span.expected("a whole number"))
}

fn parse_set(span: Span<'_>) -> Result<ItemSet, SyntaxError> {
    let inside = span.inside('{', '}', "the set")?;
    if inside.trim().is_empty() {
        return Ok(ItemSet::new());
    }

    let mut seen = ItemSet::new();
    for part in inside.split(|character| character == ',') {
        let part = part.trim();
        if part.is_empty() {
            return Err(part.expected("an item between the commas"));
        }
        if seen.contains_item(part.text()) {
            return Err(part.expected("no duplicate items in the set"));
        }
        seen.add(&ItemSet::single(part.text()));
    }
    Ok(seen)
}
