//! Image references, in the syntax of Docker and skopeo.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use mezzo_builds::BuiltImage;
use mezzo_types::{DOCKER_HUB, normalize_registry_host, split_registry_host};

use crate::appc::{self, AppcName};
use crate::builtin::Builtin;
use crate::digest::Digest;

pub(crate) const DEFAULT_TAG: &str = "latest";

/// Longest reference in bytes. It leaves room for a long local path.
const REFERENCE_MAX: usize = 1024;

/// Longest repository and longest tag in bytes, from the distribution specification.
const REPOSITORY_MAX: usize = 255;
const TAG_MAX: usize = 128;

/// The name of an image, in one of these forms:
///
/// - `[docker://][HOST[:PORT]/]REPOSITORY[:TAG][@DIGEST]`
/// - `mezzo://ROLE/NAME@DIGEST`
/// - `oci:/DIRECTORY[:TAG][@DIGEST]`
/// - `oci-archive:/FILE[:TAG][@DIGEST]`
/// - `docker-archive:/FILE[:NAME:TAG][@DIGEST]`
/// - `appc://NAME[,version=VERSION][,os=OS][,arch=ARCH][,id=ID][@DIGEST]`
/// - `builtin://tar`, `builtin://backup` or `builtin://build`
///
/// If a reference has both a digest and a tag, the digest selects the image. `Display` prints the
/// normalized form, which parses to an equal reference. A name without a host stays without one,
/// because each agent has its own default registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Reference {
    pub(crate) location: Location,
    pub(crate) tag: Option<String>,
    pub(crate) digest: Option<Digest>,
}

/// A reference without its tag and digest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Location {
    Registry { host: String, repository: String },
    DefaultRegistry { repository: String },
    Local { format: LocalFormat, path: String },
    Appc(AppcName),
    Builtin(Builtin),
    Built(BuiltImage),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum LocalFormat {
    OciLayout,
    OciArchive,
    DockerArchive,
}

impl LocalFormat {
    const ALL: [LocalFormat; 3] = [Self::OciLayout, Self::OciArchive, Self::DockerArchive];

    fn prefix(self) -> &'static str {
        match self {
            LocalFormat::OciLayout => "oci:",
            LocalFormat::OciArchive => "oci-archive:",
            LocalFormat::DockerArchive => "docker-archive:",
        }
    }
}

/// A text that is not an image reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid image reference {text:?}: {rule}")]
pub struct ReferenceError {
    text: String,
    rule: Rule,
}

/// The rule that an invalid reference breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rule {
    #[error("it must have at most 1024 bytes and no control characters")]
    Text,
    #[error("the digest must be 'sha256:' followed by 64 lowercase hexadecimal digits")]
    Digest,
    #[error("the path must be absolute")]
    Path,
    #[error("the tag must have 1 to 128 letters, digits, '_', '.' and '-'")]
    Tag,
    #[error("the registry must be HOST or HOST:PORT, without a scheme")]
    Registry,
    #[error(
        "the name must have at most 255 lowercase letters and digits, separated by '/', '.', '_' or '-'"
    )]
    Repository,
    #[error(
        "each label and each part of the name must begin with a letter or a digit, \
         and may also contain '-', '.', '_', '~', '+' and ':'"
    )]
    AppcWord,
    #[error("only version=, os=, arch= and id= may follow the name")]
    AppcLabel,
    #[error("the id must be 'sha512-' followed by 128 lowercase hexadecimal digits")]
    AppcId,
    #[error("write mezzo://ROLE/NAME@sha256:HEX, as `mezzo images build` prints it")]
    Built,
}

impl Reference {
    pub(crate) fn of_builtin(image: Builtin) -> Reference {
        Reference { location: Location::Builtin(image), tag: None, digest: None }
    }

    /// Adds the host of the default registry to a name without a host.
    pub(crate) fn qualified(mut self, default_host: Option<&str>) -> Reference {
        if let (Location::DefaultRegistry { repository }, Some(host)) =
            (&self.location, default_host)
        {
            self.location = Location::registry(host, repository);
        }
        self
    }

    /// Returns the name of an image that the cluster has built.
    pub(crate) fn built(&self) -> Option<&BuiltImage> {
        match &self.location {
            Location::Built(image) => Some(image),
            _ => None,
        }
    }

    /// Returns whether the agent assembles this image itself.
    pub fn is_builtin(&self) -> bool {
        matches!(self.location, Location::Builtin(_))
    }

    fn parse(text: &str) -> Result<Reference, Rule> {
        if text.starts_with(BuiltImage::SCHEME) {
            let image: BuiltImage = text.parse().map_err(|_| Rule::Built)?;
            let digest = Some(Digest::from(&image));
            return Ok(Reference { location: Location::Built(image), tag: None, digest });
        }
        if text.len() > REFERENCE_MAX || text.contains(char::is_control) {
            return Err(Rule::Text);
        }

        let (name, digest) = match text.rsplit_once('@') {
            Some((name, digest)) if !digest.contains('/') => {
                (name, Some(digest.parse().map_err(|_| Rule::Digest)?))
            }
            _ => (text, None),
        };

        if let Some(image) = Builtin::parse(text) {
            return Ok(Reference::of_builtin(image));
        }
        if let Some(name) = name.strip_prefix(appc::SCHEME) {
            let location = Location::Appc(AppcName::parse(name)?);
            return Ok(Reference { location, tag: None, digest });
        }
        for format in LocalFormat::ALL {
            let Some(rest) = name.strip_prefix(format.prefix()) else { continue };
            let (path, tag) = rest.split_once(':').unwrap_or((rest, ""));
            if !path.starts_with('/') {
                return Err(Rule::Path);
            }
            let location = Location::Local { format, path: path.to_owned() };
            let tag = (!tag.is_empty()).then(|| tag.to_owned());
            return Ok(Reference { location, tag, digest });
        }

        let name = name.strip_prefix("docker://").unwrap_or(name);
        let (name, tag) = match name.rsplit_once(':') {
            // A colon before a slash introduces the registry's port, not a tag.
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (name, digest.is_none().then_some(DEFAULT_TAG)),
        };
        if !tag.is_none_or(is_tag) {
            return Err(Rule::Tag);
        }
        Ok(Reference { location: Location::parse(name)?, tag: tag.map(str::to_owned), digest })
    }
}

impl Location {
    fn parse(name: &str) -> Result<Location, Rule> {
        let (host, repository) = split_registry_host(name);
        if !host.is_none_or(is_host) {
            return Err(Rule::Registry);
        }
        if repository.len() > REPOSITORY_MAX || !repository.split('/').all(is_component) {
            return Err(Rule::Repository);
        }
        Ok(match host {
            Some(host) => Location::registry(host, repository),
            None => Location::DefaultRegistry { repository: repository.to_owned() },
        })
    }

    fn registry(host: &str, repository: &str) -> Location {
        let host = normalize_registry_host(host);
        let is_official = host == DOCKER_HUB && !repository.contains('/');
        let namespace = if is_official { "library/" } else { "" };
        Location::Registry { host, repository: format!("{namespace}{repository}") }
    }
}

/// Returns whether `address` is `HOST` or `HOST:PORT`.
pub(crate) fn is_host(address: &str) -> bool {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    };
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let is_valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    };
    is_valid && port.is_none_or(|port| !port.starts_with('+') && port.parse::<u16>().is_ok())
}

fn is_component(component: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |run: &str| matches!(run, "." | "_" | "__") || run.chars().all(|c| c == '-');
    component.starts_with(is_alphanumeric)
        && component.ends_with(is_alphanumeric)
        && component.split(is_alphanumeric).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    (1..=TAG_MAX).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Reference, ReferenceError> {
        let truncated = || text.chars().take(REFERENCE_MAX).collect();
        Reference::parse(text).map_err(|rule| ReferenceError { text: truncated(), rule })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Location::Appc(name) => return name.fmt(f),
            Location::Builtin(image) => return f.write_str(image.reference()),
            Location::Built(image) => {
                return write!(f, "{}{}/{}", BuiltImage::SCHEME, image.role(), image.name());
            }
            Location::Local { format, path } => return write!(f, "{}{path}", format.prefix()),
            Location::Registry { host, repository } => &format!("{host}/{repository}"),
            Location::DefaultRegistry { repository } => repository,
        };
        // Add the prefix `docker://` if the name could be mistaken for a local image. For example,
        // the repository `oci` with a tag would be parsed as the local format `oci:`.
        let first = name.split(':').next();
        let is_ambiguous = LocalFormat::ALL.iter().any(|f| f.prefix().strip_suffix(':') == first);
        write!(f, "{}{name}", if is_ambiguous { "docker://" } else { "" })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.location)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        if let Some(digest) = self.digest {
            write!(f, "@{digest}")?;
        }
        Ok(())
    }
}
