//! Limits the depth of a template's syntax tree.
//!
//! MiniJinja compiles recursively, and has no limit for chains such as `a.b.c`, `not not a` or
//! `elif`. A long chain would overflow the scheduler's stack.

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::{Error, ErrorKind};

/// Maximum number of tokens in an expression or tag.
const TOKENS_MAX: usize = 200;
/// Maximum depth of brackets.
const DEPTH_MAX: usize = 12;
/// Maximum number of `elif` tags in a template.
const BRANCHES_MAX: usize = 50;

/// Returns `source` if it is safe to compile as a template.
pub(super) fn template(source: &str) -> Result<&str, Error> {
    check(source, false)
}

/// Returns `source` if it is safe to compile as an expression.
pub(super) fn expression(source: &str) -> Result<&str, Error> {
    check(source, true)
}

fn check(source: &str, is_expression: bool) -> Result<&str, Error> {
    let mut tokens = 0;
    let mut depth = 0_usize;
    let mut branches = 0;

    // The compiler reports an invalid token.
    for (token, span) in
        tokenize(source, is_expression, SyntaxConfig::default()).map_while(Result::ok)
    {
        tokens += 1;
        match token {
            Token::VariableEnd if is_expression => break,
            Token::VariableEnd | Token::BlockEnd | Token::TemplateData(_) => tokens = 0,
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => depth += 1,
            Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                depth = depth.saturating_sub(1);
            }
            Token::Ident("elif") => branches += 1,
            _ => {}
        }

        if tokens > TOKENS_MAX || depth > DEPTH_MAX || branches > BRANCHES_MAX {
            let message = format!(
                "line {} of the template is too complex; use at most {TOKENS_MAX} tokens per expression, \
                 {DEPTH_MAX} nested brackets and {BRANCHES_MAX} `elif` tags",
                span.start_line
            );
            return Err(Error::new(ErrorKind::SyntaxError, message));
        }
    }
    Ok(source)
}

#[cfg(test)]
mod tests {
    use minijinja::Environment;

    use super::*;

    #[test]
    fn no_chain_overflows_the_stack() {
        let chains = [
            ["{{ a", ".b", " }}"],
            ["{{ ", "not ", "a }}"],
            ["{{ ", "(", "a }}"],
            ["{{ a", " ~ '}}'", " }}"],
            ["{{ a", " if a else a", " }}"],
            ["{% if a %}", "{% elif a %}", "{% endif %}"],
            ["", "{% if a %}", ""],
        ];

        for [start, link, end] in chains {
            let compiles = |count| {
                let source = [start, &link.repeat(count), end].concat();
                template(&source)
                    .is_ok_and(|source| Environment::new().template_from_str(source).is_ok())
            };
            assert!((0..=TOKENS_MAX).filter(|count| compiles(*count)).count() > 0, "{link}");
            assert!(!compiles(20_000), "{link}");
        }
    }
}
