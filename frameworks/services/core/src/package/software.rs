//! Lock files.

use serde::Serialize;

use crate::{Files, PackageError};

/// An image, and the URIs of downloads with their checksums.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Software {
    pub image: Option<String>,
    pub uris: Vec<String>,
}

impl Software {
    pub fn parse(file: &str, text: &str, mirror: &str) -> Result<Software, PackageError> {
        let mut software = Software::default();
        for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.starts_with('#')) {
            match Vec::from_iter(line.split_whitespace())[..] {
                [] | ["maven", _] | ["debian", _, _, ..] => {}
                ["image", image] => software.image = Some(image.to_owned()),
                ["file", sum, source]
                    if sum.len() == 64 && sum.bytes().all(|digit| digit.is_ascii_hexdigit()) =>
                {
                    software.uris.push(match source.split_once(':') {
                        Some(("maven" | "debian", path)) => {
                            format!("{}/{path}#sha256={sum}", mirror.trim_end_matches('/'))
                        }
                        _ => format!("{source}#sha256={sum}"),
                    });
                }
                _ => {
                    let message = "expected `image NAME`, `maven COORDINATES`, \
                        `debian SUITE PACKAGES` or `file SHA256 URL`";
                    return Err(PackageError::new(file, number, message));
                }
            }
        }
        Ok(software)
    }
}

/// Returns the image that a package's default lock file names.
pub(crate) fn default_image(files: &Files) -> Option<String> {
    let (file, text) = files.get_key_value("software.lock")?;
    Software::parse(file, text, "").ok()?.image
}
