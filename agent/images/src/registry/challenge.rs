//! The `WWW-Authenticate` header.

use std::collections::BTreeMap;

use reqwest::header::{HeaderMap, WWW_AUTHENTICATE};

/// The way in which a registry wants clients to log in.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    Basic,
    Bearer { realm: String, service: Option<String>, scope: Option<String> },
}

impl Challenge {
    /// Returns a supported challenge from the `WWW-Authenticate` headers, preferring `Bearer` to
    /// `Basic`.
    pub(super) fn find(headers: &HeaderMap) -> Option<Challenge> {
        let values = headers.get_all(WWW_AUTHENTICATE).iter().flat_map(|value| value.to_str());
        values.filter_map(Challenge::parse).max_by_key(|challenge| *challenge != Challenge::Basic)
    }

    fn parse(header: &str) -> Option<Challenge> {
        let (scheme, rest) = header.split_once(' ').unwrap_or((header, ""));
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => Some(Challenge::Basic),
            "bearer" => {
                let mut parameters = parse_parameters(rest);
                Some(Challenge::Bearer {
                    realm: parameters.remove("realm")?,
                    service: parameters.remove("service"),
                    scope: parameters.remove("scope"),
                })
            }
            _ => None,
        }
    }
}

/// Parses `name=token` and `name="text"`, separated by commas.
fn parse_parameters(mut text: &str) -> BTreeMap<String, String> {
    let mut parameters = BTreeMap::new();
    while let Some((name, rest)) = text.split_once('=') {
        let rest = rest.trim_start();
        let (value, rest) = match rest.strip_prefix('"') {
            Some(quoted) => unquote(quoted),
            None => {
                let (token, rest) = rest.split_once(',').unwrap_or((rest, ""));
                (token.trim_end().to_owned(), rest)
            }
        };
        parameters.entry(name.trim_matches([' ', ',']).to_ascii_lowercase()).or_insert(value);
        text = rest;
    }
    parameters
}

/// Returns the text up to the closing quote, and the rest.
fn unquote(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => break,
            '\\' => value.extend(chars.next()),
            c => value.push(c),
        }
    }
    (value, chars.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quoted_commas_escapes_and_tokens() {
        let header =
            r#"bearer Realm="https://a/t?x=\"1\"", service=b ,scope="repository:c:pull,push""#;
        let expected = Challenge::Bearer {
            realm: r#"https://a/t?x="1""#.into(),
            service: Some("b".into()),
            scope: Some("repository:c:pull,push".into()),
        };
        assert_eq!(Challenge::parse(header), Some(expected));
        assert_eq!(Challenge::parse("Basic"), Some(Challenge::Basic));
        assert_eq!(Challenge::parse("Bearer service=\"unterminated\\"), None);
        assert_eq!(Challenge::parse("Negotiate"), None);
    }
}
