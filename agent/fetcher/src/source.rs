//! Parses fetcher URIs.

use crate::error::FetchFault;

/// A parsed URI.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) location: Location,
    pub(crate) checksum: Option<Checksum>,
}

/// Location of the content.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// Absolute path.
    Local(String),
    /// URL without its fragment.
    Web(String),
}

/// Expected digest of the content, in lower-case hexadecimal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Checksum {
    Sha256(String),
    Sha512(String),
}

/// A URI fragment (the part after `#`) with one of these prefixes is meant as a checksum. If it is
/// malformed or its algorithm is unsupported, the URI is rejected instead of being fetched
/// unverified.
const CHECKSUM_PREFIXES: [&str; 2] = ["sha", "md5"];

impl Source {
    pub(crate) fn is_remote(&self) -> bool {
        matches!(self.location, Location::Web(_))
    }

    pub(crate) fn parse(uri: &str) -> Result<Source, FetchFault> {
        let uri = uri.trim();
        if uri.is_empty() {
            return Err(FetchFault::EmptyUri);
        }

        let (base, fragment) = match uri.rsplit_once('#') {
            Some((base, fragment)) => (base, Some(fragment)),
            None => (uri, None),
        };
        let checksum = fragment.map(Checksum::parse).transpose()?.flatten();

        let location = match uri.split_once("://") {
            Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
                "http" | "https" => Location::Web(base.to_owned()),
                "file" => Location::Local(local_path(rest, checksum.is_some())?),
                _ => return Err(FetchFault::Scheme { scheme: scheme.to_owned() }),
            },
            // In a local path, `#` is an ordinary character unless a checksum follows it.
            None if checksum.is_some() => Location::Local(base.to_owned()),
            None => Location::Local(uri.to_owned()),
        };

        match &location {
            Location::Local(path) if !path.starts_with('/') => Err(FetchFault::RelativePath),
            _ => Ok(Source { location, checksum }),
        }
    }

    /// The last component of the path.
    pub(crate) fn file_name(&self) -> Result<&str, FetchFault> {
        let path = match &self.location {
            Location::Local(path) => path.as_str(),
            Location::Web(url) => {
                let path = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
                let path = path.split('?').next().unwrap_or_default();
                // A URL that consists only of a host has no file name.
                path.split_once('/').map_or("", |(_, path)| path)
            }
        };

        match path.rsplit('/').next().unwrap_or_default() {
            "" | "." | ".." => Err(FetchFault::NoFileName),
            name => Ok(name),
        }
    }
}

fn local_path(rest: &str, has_checksum: bool) -> Result<String, FetchFault> {
    let rest = match rest.rsplit_once('#') {
        Some((path, _)) if has_checksum => path,
        _ => rest,
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    match host {
        "" | "localhost" => Ok(path.to_owned()),
        host => Err(FetchFault::FileHost { host: host.to_owned() }),
    }
}

impl Checksum {
    fn parse(fragment: &str) -> Result<Option<Checksum>, FetchFault> {
        let Some((algorithm, digits)) = fragment.split_once('=') else {
            return Ok(None);
        };
        let algorithm = algorithm.to_ascii_lowercase();
        if !CHECKSUM_PREFIXES.iter().any(|prefix| algorithm.starts_with(prefix)) {
            return Ok(None);
        }

        let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let digits = digits.to_ascii_lowercase();
        match (algorithm.as_str(), digits.len(), is_hex) {
            ("sha256", 64, true) => Ok(Some(Checksum::Sha256(digits))),
            ("sha512", 128, true) => Ok(Some(Checksum::Sha512(digits))),
            _ => Err(FetchFault::Checksum { given: fragment.to_owned() }),
        }
    }
}

/// Number of characters of a URI that a message shows.
const SHOWN_CHARS_MAX: usize = 300;

/// Returns a shortened URI that is safe for messages and logs. Omits the user name, the password
/// and the query string, because the query of a signed URL is a credential.
pub(crate) fn redacted(uri: &str) -> String {
    let text = match uri.split_once("://") {
        None => uri.to_owned(),
        Some((scheme, rest)) => {
            let authority_end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
            let host_start = rest[..authority_end].rfind('@').map_or(0, |index| index + 1);
            format!("{scheme}://{}", rest[host_start..].split('?').next().unwrap_or_default())
        }
    };
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_location_file_name_and_checksum() {
        let hash = "AB".repeat(32);
        let cases = [
            ("/opt/x.tgz".to_owned(), Location::Local("/opt/x.tgz".into()), "x.tgz", false),
            (format!("/opt/a#b#sha256={hash}"), Location::Local("/opt/a#b".into()), "a#b", true),
            ("/opt/a#b".to_owned(), Location::Local("/opt/a#b".into()), "a#b", false),
            ("file:///opt/x".to_owned(), Location::Local("/opt/x".into()), "x", false),
            (
                format!("file://localhost/opt/x#sha256={hash}"),
                Location::Local("/opt/x".into()),
                "x",
                true,
            ),
            (
                "HTTP://h/a/b.zip?v=1#top".to_owned(),
                Location::Web("HTTP://h/a/b.zip?v=1".into()),
                "b.zip",
                false,
            ),
            (
                format!("https://h/b#sha512={}", "0".repeat(128)),
                Location::Web("https://h/b".into()),
                "b",
                true,
            ),
        ];

        for (uri, location, name, has_checksum) in cases {
            let source = Source::parse(&uri).unwrap();
            assert_eq!(source.file_name().unwrap(), name, "{uri}");
            assert_eq!(source.checksum.is_some(), has_checksum, "{uri}");
            assert_eq!(source.location, location, "{uri}");
        }

        let lower = Source::parse(&format!("/x#SHA256={hash}")).unwrap().checksum;
        assert_eq!(lower, Some(Checksum::Sha256("ab".repeat(32))));
    }

    #[test]
    fn explains_invalid_uris() {
        let error_message = |uri: &str| {
            let fault = match Source::parse(uri) {
                Ok(source) => source.file_name().map(str::to_owned).unwrap_err(),
                Err(fault) => fault,
            };
            fault.to_string()
        };

        assert_eq!(error_message(" "), "the URI is empty");
        assert!(
            error_message("a/b").starts_with("the URI is a relative path; give an absolute path")
        );
        assert_eq!(
            error_message("hdfs://x/y"),
            "the scheme `hdfs` is not supported; use an absolute path, file://, http:// or https://"
        );
        assert_eq!(
            error_message("file://other/x"),
            "the host of a `file://` URI must be empty or `localhost`, not `other`"
        );

        assert_eq!(
            error_message("http://host"),
            "the URI does not end in a file name; set `output_file`"
        );
        assert_eq!(
            error_message("http://host/a/?x=/b"),
            "the URI does not end in a file name; set `output_file`"
        );
        assert_eq!(
            error_message("/opt/.."),
            "the URI does not end in a file name; set `output_file`"
        );

        for bad in ["sha256=12", "md5=d41d8cd98f00b204e9800998ecf8427e", "sha1=00"] {
            let expected = format!(
                "invalid checksum `{bad}`; use #sha256= with 64 or #sha512= with 128 hexadecimal digits"
            );
            assert_eq!(error_message(&format!("http://h/x#{bad}")), expected);
        }
    }

    #[test]
    fn passwords_do_not_reach_messages() {
        assert_eq!(redacted("http://u:p@h/x@y"), "http://h/x@y");
        assert_eq!(redacted("http://h/x@y"), "http://h/x@y");
        assert_eq!(redacted("/a@b"), "/a@b");
        assert_eq!(redacted("http://h/x?signature=1"), "http://h/x");
        assert_eq!(redacted(&"/x".repeat(1000)).len(), SHOWN_CHARS_MAX);
    }
}
