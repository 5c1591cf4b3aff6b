//! The origin of a package.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The address of a package, or of a directory with packages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An HTTP or HTTPS address, which may contain a password.
    Url(String),
    /// An absolute path.
    File(PathBuf),
}

/// A text that is not a [`Location`].
#[derive(Debug, thiserror::Error)]
#[error("must be an absolute path, or begin with http:// or https://")]
pub struct LocationError;

impl Location {
    /// Returns the directory in which conda-forge publishes the packages for Linux on x86-64.
    pub fn channel() -> Location {
        Location::Url("https://conda.anaconda.org/conda-forge/linux-64".to_owned())
    }

    /// Returns the location of a file in this directory. A URL keeps its query.
    pub fn join(&self, file_name: &str) -> Location {
        match self {
            Location::File(path) => Location::File(path.join(file_name)),
            Location::Url(url) => {
                let (directory, query) = url.split_at(url.find('?').unwrap_or(url.len()));
                Location::Url(format!("{}/{file_name}{query}", directory.trim_end_matches('/')))
            }
        }
    }

    /// Returns the location without the parts of a URL that may be secret: its login and its query.
    pub fn redacted(&self) -> String {
        let Location::Url(text) = self else { return self.to_string() };
        let url = reqwest::Url::parse(text);
        url.map(|url| url.origin().ascii_serialization() + url.path()).unwrap_or_default()
    }
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Location, LocationError> {
        if text.starts_with("http://") || text.starts_with("https://") {
            Ok(Location::Url(text.to_owned()))
        } else if text.starts_with('/') {
            Ok(Location::File(text.into()))
        } else {
            Err(LocationError)
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Url(url) => formatter.write_str(url),
            Location::File(path) => write!(formatter, "{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_a_mirror_keeps_the_login_but_does_not_show_it() {
        let mirror: Location = "https://me:secret@host:8/linux/?token=secret".parse().unwrap();

        let file = mirror.join("a.conda");

        assert_eq!(file.to_string(), "https://me:secret@host:8/linux/a.conda?token=secret");
        assert_eq!(file.redacted(), "https://host:8/linux/a.conda");
    }
}
