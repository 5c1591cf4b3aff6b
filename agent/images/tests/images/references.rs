//! Image references.

use mezzo_agent_images::Reference;
use proptest::prelude::*;

use crate::support::assert_fails;
use crate::support::image::digest;

fn normalize(text: &str) -> Result<String, String> {
    text.parse::<Reference>().map(|reference| reference.to_string()).map_err(|e| e.to_string())
}

#[test]
fn normalizes_references() {
    let digest = digest("");
    for (text, expected) in [
        ("busybox", "busybox:latest"),
        ("docker://team/app:1.0", "team/app:1.0"),
        ("index.docker.io/busybox", "docker.io/library/busybox:latest"),
        ("localhost/app", "localhost/app:latest"),
        ("Example.COM:5000/a/b__c--d", "example.com:5000/a/b__c--d:latest"),
        ("[::1]:5000/app:V_1", "[::1]:5000/app:V_1"),
        (&format!("app@{digest}"), &format!("app@{digest}")),
        (&format!("app:1@{digest}"), &format!("app:1@{digest}")),
        ("oci:/srv/a@b/layout:v1", "oci:/srv/a@b/layout:v1"),
        ("docker-archive:/a.tar:team/app:1", "docker-archive:/a.tar:team/app:1"),
        ("appc:1", "appc:1"),
        ("appc://a.org/b,os=linux,version=1", "appc://a.org/b,version=1,os=linux"),
        ("docker://oci", "docker://oci:latest"),
    ] {
        assert_eq!(normalize(text).as_deref(), Ok(expected));
    }
}

#[test]
fn explains_invalid_references() {
    for (text, expected) in [
        ("", "lowercase letters"),
        ("BusyBox", "lowercase letters"),
        ("example.com/a/../b", "lowercase letters"),
        ("../etc/passwd", "HOST or HOST:PORT"),
        ("https://example.com/app", "without a scheme"),
        ("example.com:99999/app", "HOST or HOST:PORT"),
        ("app:", "the tag"),
        ("app:a?b", "the tag"),
        ("app@sha256:abc", "64 lowercase hexadecimal digits"),
        ("appc://", "begin with a letter"),
        ("appc:///etc/a", "begin with a letter"),
        ("appc://a/../../b", "begin with a letter"),
        ("appc://a/%2e%2e/b", "begin with a letter"),
        ("appc://user@host/a", "begin with a letter"),
        ("appc://host/secret?", "begin with a letter"),
        ("appc://a,version=1/../../b", "begin with a letter"),
        ("appc://a,arch=b#", "begin with a letter"),
        ("appc://a,id=sha512-0", "128 lowercase"),
        ("appc://a,color=red", "only version="),
        ("oci:relative", "absolute"),
        ("oci:/a\nb", "control characters"),
    ] {
        assert_fails(normalize(text), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    #[test]
    fn printed_reference_parses_to_an_equal_reference(
        parts in prop::collection::vec(prop::sample::select(vec![
            "a", "B", "1", "/", ":", "@", ".", "-", "é", "oci", "oci:/", "docker://", "docker.io/", "localhost",
            "appc://", ",os=",
            "@sha256:0000000000000000000000000000000000000000000000000000000000000000",
        ]), 0..7),
    ) {
        if let Ok(reference) = parts.concat().parse::<Reference>() {
            prop_assert_eq!(reference.to_string().parse(), Ok(reference));
        }
    }
}
