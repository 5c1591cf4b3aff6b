//! Templates of a request's body.
//!
//! Every developer can write a template. MiniJinja's fuel does not limit the stack, and some steps
//! pay for their memory only afterwards. A template must therefore be short, and can only select
//! from the message: it has no lists, no arithmetic and no calls, which could build a huge value.
//!
//! A text is escaped for JSON and inserted without quotes. Any other value is inserted as JSON. If
//! a template fails for a later message, that counts as a failed attempt.

use std::io::Cursor;

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, Value};
use serde::de::IgnoredAny;

use crate::Message;

/// Maximum number of tokens, and maximum depth of brackets. MiniJinja compiles recursively.
const TOKENS_MAX: usize = 200;
const DEPTH_MAX: usize = 8;
/// A unit pays for one instruction or 64 bytes of memory. The largest body can cost 131,072 units.
const FUEL: u64 = 200_000;
/// Maximum size of a body. It fits all entries of a full message.
const BODY_BYTES_MAX: usize = 512 << 10;

const TAGS: [&str; 6] = ["if", "elif", "else", "endif", "for", "endfor"];
const FILTERS: [&str; 6] = ["first", "last", "length", "lower", "tojson", "upper"];

/// A template that gives no body. No message quotes the template, which may contain a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error(
        "line {line} of the template is not supported; use only `if`, `for`, fields, comparisons and the filters {}",
        FILTERS.join(", ")
    )]
    Unsupported { line: usize },
    #[error("the template has over {TOKENS_MAX} tokens or {DEPTH_MAX} nested brackets; shorten it")]
    TooComplex,
    #[error("could not render line {line} of the template: {kind}")]
    Render { line: usize, kind: ErrorKind },
    #[error("the template gives more than {BODY_BYTES_MAX} bytes; use fewer loops")]
    TooLarge,
    #[error("the template must give JSON; put each text in quotes, as in \"{{{{ text }}}}\"")]
    NotJson,
}

impl From<Error> for TemplateError {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::WriteFailure => Self::TooLarge,
            kind => Self::Render { line: error.line().unwrap_or(1), kind },
        }
    }
}

/// Returns the JSON that the template `source` gives for a message.
///
/// # Errors
/// The template is invalid, exceeds a limit, or gives no JSON.
pub fn render(source: &str, message: &Message) -> Result<Vec<u8>, TemplateError> {
    check_tokens(source)?;

    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    environment.set_formatter(|output, _, value| Ok(output.write_str(&unquoted_json(value)?)?));

    let mut output = Cursor::new(vec![0; BODY_BYTES_MAX].into_boxed_slice());
    environment.template_from_str(source)?.render_captured_to(Serde(message), &mut output)?;
    let body = &output.get_ref()[..output.position() as usize];

    serde_json::from_slice::<IgnoredAny>(body).map_err(|_| TemplateError::NotJson)?;
    Ok(body.to_vec())
}

fn check_tokens(source: &str) -> Result<(), TemplateError> {
    let mut previous = Token::BlockEnd;
    let mut depth = 0_usize;
    for (index, token) in tokenize(source, false, SyntaxConfig::default()).enumerate() {
        let (token, span) = token?;
        if !is_supported(&previous, &token) {
            return Err(TemplateError::Unsupported { line: span.start_line as usize });
        }

        match token {
            Token::BracketOpen => depth += 1,
            Token::BracketClose => depth = depth.saturating_sub(1),
            _ => {}
        }

        if index >= TOKENS_MAX || depth > DEPTH_MAX {
            return Err(TemplateError::TooComplex);
        }
        previous = token;
    }
    Ok(())
}

fn is_supported(previous: &Token, token: &Token) -> bool {
    match (previous, token) {
        (Token::BlockStart, Token::Ident(name)) => TAGS.contains(name),
        (Token::Pipe, Token::Ident(name)) => FILTERS.contains(name),
        (_, Token::Plus | Token::Mul | Token::Pow | Token::Mod | Token::Tilde) => false,
        (_, Token::Comma | Token::ParenOpen | Token::BraceOpen) => false,
        _ => true,
    }
}

/// Leaves out the quotes of a string, so that a template can join several texts in one string.
fn unquoted_json(value: &Value) -> Result<String, Error> {
    // The result of `tojson` is escaped already.
    if value.is_safe() {
        return Ok(value.to_string());
    }

    let json = serde_json::to_string(value).map_err(|_| ErrorKind::BadSerialization)?;
    let content = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    Ok(content.unwrap_or(&json).to_owned())
}

#[cfg(test)]
mod tests {
    use mezzo_types::Now;
    use serde_json::json;

    use super::*;
    use crate::TargetId;

    const TEXT: &str = "a \"quoted\"\nline\\";

    fn rendered(source: &str) -> Result<serde_json::Value, TemplateError> {
        let sample = Message::sample(&TargetId::new(None, "ops").unwrap(), Now::default());
        let body = render(source, &Message { text: TEXT.to_owned(), ..sample })?;
        Ok(serde_json::from_slice(&body).unwrap())
    }

    #[test]
    fn escapes_values_for_json() {
        let source = r#"{"content": "{{ target }}: {{ text }}", "role": {{ role }}, "counts": [
            {% for entry in entries if entry.problem %}
                {{ entry.count }}{% if not loop.last %},{% endif %}
            {% endfor %}]}"#;
        let expected = json!({"content": format!("ops: {TEXT}"), "role": null, "counts": [1, 1]});
        assert_eq!(rendered(source), Ok(expected));
        assert_eq!(rendered("{{ text|upper|tojson }}"), Ok(json!(TEXT.to_uppercase())));
    }

    #[test]
    fn reports_mistakes() {
        let undefined = TemplateError::Render { line: 2, kind: ErrorKind::UndefinedError };
        assert_eq!(rendered("\n\"{{ txet }}\""), Err(undefined));
        assert_eq!(rendered("[{{ text }}]"), Err(TemplateError::NotJson));
    }

    #[test]
    fn limits_memory_stack_and_time() {
        for source in [
            "{% set a.b = [a.b] %}",
            "{% macro a() %}",
            "{{ loop(a) }}",
            "{{ [a, a] }}",
            "{{ text * 50000 }}",
            "{{ text|pprint }}",
            "{{ entries|tojson(indent=99999999999) }}",
        ] {
            assert_eq!(rendered(source), Err(TemplateError::Unsupported { line: 1 }));
        }

        let negations = |count| format!("{{{{ {} text }}}}", "not ".repeat(count));
        assert_eq!(rendered(&negations(TOKENS_MAX - 4)), Ok(json!(true)));
        assert_eq!(rendered(&negations(TOKENS_MAX)), Err(TemplateError::TooComplex));
        assert_eq!(rendered(&format!("{{{{ {}", "[".repeat(50))), Err(TemplateError::TooComplex));

        let loops = |body| "{% for a in text %}".repeat(9) + body + &"{% endfor %}".repeat(9);
        assert_eq!(rendered(&loops("{{ entries }}")), Err(TemplateError::TooLarge));
        for source in &[loops(""), format!("{{{{ text{} }}}}", "|tojson".repeat(90))] {
            let out_of_fuel = TemplateError::Render { line: 1, kind: ErrorKind::OutOfFuel };
            assert_eq!(rendered(source), Err(out_of_fuel));
        }
    }
}
