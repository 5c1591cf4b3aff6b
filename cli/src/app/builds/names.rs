//! Valid and abbreviated names of built images.

use mezzo_builds::BuiltImage;

use crate::cluster::images::short_digest;

/// Maximum length of a derived name. It leaves room in a task's id, and in a table.
const NAME_CHARS_MAX: usize = 100;

/// Length of `sha256:` and 64 digits.
const DIGEST_LEN: usize = 71;

/// Turns the name of an app into a valid name of an image.
pub(super) fn image_name(text: &str) -> String {
    let valid = |c: char| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '-' };
    let rest = text.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    if rest.is_empty() {
        return "image".to_owned();
    }
    rest.chars().take(NAME_CHARS_MAX).map(valid).collect()
}

/// Shortens the digest of each built image in `text`.
pub(crate) fn abbreviate_images(text: &str) -> String {
    let mut parts = text.split(BuiltImage::SCHEME);
    let mut short = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        short.push_str(BuiltImage::SCHEME);
        if let Some(at) = part.find("@sha256:")
            && let Some((digest, rest)) = part[at + 1..].split_at_checked(DIGEST_LEN)
        {
            short.extend([&part[..=at], short_digest(digest), rest]);
        } else {
            short.push_str(part);
        }
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_a_valid_name_from_any_text() {
        for (text, name) in [("web_1.x", "web_1.x"), ("_a/b é", "a-b--"), ("..", "image")] {
            assert_eq!(image_name(text), name);
        }
        BuiltImage::check_name("shop", &image_name(&"a".repeat(500))).unwrap();
    }

    #[test]
    fn abbreviates_only_the_digests_of_built_images() {
        let digest = format!("sha256:{}", "0123456789abcdef".repeat(4));
        let text = format!("\"mezzo://a/b/web@{digest}\" -> nginx@{digest} mezzo://a/web");

        assert_eq!(
            abbreviate_images(&text),
            format!("\"mezzo://a/b/web@sha256:0123456789ab\" -> nginx@{digest} mezzo://a/web")
        );
    }
}
