//! Templates of configuration files, in which `{{ NAME }}` stands for an environment variable of
//! the task.

const OPEN: &str = "{{";
const CLOSE: &str = "}}";
/// The expression that produces literal braces, as in Go's templates and Jinja.
const QUOTED_OPEN: &str = r#""{{""#;
/// Maximum length of a variable's name in a template. Errors quote the name.
const NAME_BYTES_MAX: usize = 255;

/// A template that cannot be rendered. Messages contain neither values nor the template's text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error(
        "line {line}: '{OPEN}' must be followed by a variable's name and '{CLOSE}'; \
         for literal braces, write {OPEN} {QUOTED_OPEN} {CLOSE}"
    )]
    Syntax { line: usize },
    #[error(
        "line {line}: the task has no environment variable '{name}'; set it, or correct the name"
    )]
    UnknownVariable { line: usize, name: String },
    #[error("the result has more than {max} bytes; use fewer or shorter variables")]
    TooLarge { max: usize },
}

/// Replaces each `{{ NAME }}` by the result of `variable`. Values are inserted unchanged, and are
/// not searched for names.
///
/// # Errors
/// The template is malformed, a variable is unknown, or the result would exceed `bytes_max`.
pub fn render_template<'a>(
    template: &str,
    variable: impl Fn(&str) -> Option<&'a [u8]>,
    bytes_max: usize,
) -> Result<Vec<u8>, TemplateError> {
    let mut output = Vec::new();
    let mut append = |bytes: &[u8]| {
        if output.len() + bytes.len() > bytes_max {
            return Err(TemplateError::TooLarge { max: bytes_max });
        }
        output.extend_from_slice(bytes);
        Ok(())
    };

    let mut rest = template;
    let mut line = 1;
    while let Some((text, opened)) = rest.split_once(OPEN) {
        append(text.as_bytes())?;
        line += text.matches('\n').count();

        let (expression, after) = opened.split_once(CLOSE).ok_or(TemplateError::Syntax { line })?;
        let value = match expression.trim_matches(' ') {
            QUOTED_OPEN => OPEN.as_bytes(),
            name if is_name(name) => variable(name)
                .ok_or_else(|| TemplateError::UnknownVariable { line, name: name.to_owned() })?,
            _ => return Err(TemplateError::Syntax { line }),
        };
        append(value)?;
        rest = after;
    }

    append(rest.as_bytes())?;
    Ok(output)
}

/// Checks the syntax of a template. Only the agent knows all variables, because an image adds its
/// own.
///
/// # Errors
/// The template is malformed.
pub fn check_template(template: &str) -> Result<(), TemplateError> {
    render_template(template, |_| Some(b"".as_slice()), template.len())?;
    Ok(())
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(template: &str) -> Result<String, TemplateError> {
        let variable = |name: &str| match name {
            "PORT" => Some("8080".as_bytes()),
            "PASSWORD" => Some("{{ PORT }}".as_bytes()),
            _ => None,
        };
        render_template(template, variable, 20).map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn replaces_variables_once_and_keeps_other_braces() {
        assert_eq!(render("a { {{PORT}} {{  PORT }}}}").unwrap(), "a { 8080 8080}}");
        assert_eq!(render("{{ PASSWORD }}").unwrap(), "{{ PORT }}");
        assert_eq!(render(r#"{{ "{{" }} .Name }}"#).unwrap(), "{{ .Name }}");
    }

    #[test]
    fn errors_name_the_line() {
        let unknown = TemplateError::UnknownVariable { line: 3, name: "PROT".to_owned() };
        assert_eq!(render("\n{{ PASSWORD }}\n{{ PROT }}"), Err(unknown));
        for template in ["\n{{ PORT", "\n{{ }}", "\n{{ .Name }}", "\n{{ A | B }}"] {
            assert_eq!(check_template(template), Err(TemplateError::Syntax { line: 2 }));
        }
        assert_eq!(check_template("{{ PROT }}"), Ok(()));
    }

    #[test]
    fn limits_the_size_of_the_result() {
        let full = "{{PORT}}".repeat(5);
        assert_eq!(render(&full).unwrap().len(), 20);
        assert_eq!(render(&format!("{full}.")), Err(TemplateError::TooLarge { max: 20 }));
    }
}
