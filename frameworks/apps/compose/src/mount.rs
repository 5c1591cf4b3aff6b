//! Reads an item of a service's `volumes`, in the short or the long notation.

use mezzo_apps_model::{PathId, ProjectMount, VolumeMode};
use mezzo_types::is_time_zone_file;

use crate::node::YamlNode;

/// The modes by which no mount of a container reaches the host.
const PROPAGATIONS: [&str; 4] = ["private", "rprivate", "slave", "rslave"];
/// Options that change nothing here: agents set no SELinux labels, and are not Macs.
const SATISFIED_OPTIONS: [&str; 6] = ["rw", "z", "Z", "cached", "delegated", "consistent"];

#[derive(Clone)]
pub(crate) struct Mount<'a> {
    pub origin: YamlNode<'a>,
    pub source: MountSource,
    pub target: String,
    pub is_read_only: bool,
    pub subpath: Option<String>,
    /// True if an empty volume does not get the image's files.
    pub no_copy: bool,
}

#[derive(Clone)]
pub(crate) enum MountSource {
    Anonymous,
    /// The anonymous volume of another service.
    AnonymousOf(PathId),
    /// A key of the top-level `volumes`.
    Named(String),
    Path(String),
    /// The options of a tmpfs, each with a leading comma.
    Tmpfs(String),
    DockerSocket,
    /// A file with the machine's time zone.
    TimeZone(String),
    /// A device that every container has.
    Device(String),
}

impl MountSource {
    fn of_path(path: String) -> MountSource {
        match path.as_str() {
            "/dev/null" | "/dev/zero" | "/dev/random" | "/dev/urandom" => MountSource::Device(path),
            _ if is_time_zone_file(&path) => MountSource::TimeZone(path),
            _ if path.ends_with("docker.sock") => MountSource::DockerSocket,
            _ => MountSource::Path(path),
        }
    }
}

impl<'a> Mount<'a> {
    /// Returns the valid mounts of a service.
    pub fn all(service: &YamlNode<'a>) -> Vec<Mount<'a>> {
        service.get("volumes").items().iter().filter_map(Mount::read).collect()
    }

    pub fn read(item: &YamlNode<'a>) -> Option<Mount<'a>> {
        if item.value.is_object() { Mount::long(item) } else { Mount::short(item) }
    }

    fn new(
        origin: &YamlNode<'a>,
        source: MountSource,
        target: &str,
        is_read_only: bool,
    ) -> Option<Mount<'a>> {
        let trimmed = target.trim_end_matches('/');
        if !trimmed.starts_with('/') {
            return origin
                .fail(format!("the target '{target}' must be an absolute path other than /"));
        }
        Some(Mount {
            origin: origin.clone(),
            source,
            target: trimmed.to_owned(),
            is_read_only,
            subpath: None,
            no_copy: false,
        })
    }

    fn short(item: &YamlNode<'a>) -> Option<Mount<'a>> {
        let text = item.text()?;
        // As in Docker, a single letter before a colon is a drive of Windows.
        let has_drive =
            matches!(text.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
        let Some((colon, _)) = text.match_indices(':').nth(usize::from(has_drive)) else {
            return Mount::new(item, MountSource::Anonymous, &text, false);
        };

        let name = text[..colon].to_owned();
        let rest = &text[colon + 1..];
        let (target, options) = rest.split_once(':').unwrap_or((rest, "rw"));

        let mut is_read_only = false;
        let mut no_copy = false;
        for option in options.split(',') {
            if option == "ro" {
                is_read_only = true;
            } else if option == "nocopy" {
                no_copy = true;
            } else if !SATISFIED_OPTIONS.contains(&option) && !PROPAGATIONS.contains(&option) {
                return item.fail(format!("the option '{option}' is not supported; use ro or rw"));
            }
        }

        let is_path = has_drive || name.starts_with(['.', '/', '~', '\\']);
        let source = if is_path { MountSource::of_path(name) } else { MountSource::Named(name) };
        Some(Mount { no_copy, ..Mount::new(item, source, target, is_read_only)? })
    }

    fn long(item: &YamlNode<'a>) -> Option<Mount<'a>> {
        let bind = item.get("bind");
        bind.get("propagation").choice(&PROPAGATIONS);
        bind.get("recursive").choice(&["enabled", "readonly"]);
        bind.get("selinux").choice(&["z", "Z"]);
        if bind.get("create_host_path").boolean() == Some(false) {
            bind.get("create_host_path")
                .warn("has no effect, because a missing directory always starts empty");
        }

        let volume = item.get("volume");
        let no_copy = volume.get("nocopy").is_true();
        let subpath = volume.get("subpath").text().filter(|path| !path.is_empty());
        volume.accept(&["labels"]);
        item.refuse(&["image"], "copy the files into the service's image");
        item.get("consistency").choice(&["cached", "delegated", "consistent"]);

        let tmpfs = item.get("tmpfs");
        let size = tmpfs.get("size").bytes().map(|bytes| format!(",size={bytes}"));
        let mode = tmpfs.get("mode").mode(0o7777).map(|mode| format!(",mode={mode:o}"));

        let target = item.get("target").required().text();
        let is_read_only = item.get("read_only").is_true();
        let name = item.get("source");
        let source = match item.get("type").required().choice(&["volume", "bind", "tmpfs"])? {
            "volume" => name.text().map_or(MountSource::Anonymous, MountSource::Named),
            "bind" => MountSource::of_path(name.required().text()?),
            _ => MountSource::Tmpfs(size.into_iter().chain(mode).collect()),
        };
        if !matches!(source, MountSource::Named(_)) {
            volume.refuse(&["subpath"], "use it only with a named volume");
        }
        Some(Mount { subpath, no_copy, ..Mount::new(item, source, &target?, is_read_only)? })
    }

    /// Returns the entry that mounts the project's volume `name` with this item's options.
    pub fn of_volume(&self, name: &str) -> ProjectMount {
        ProjectMount {
            read_only: self.is_read_only,
            subpath: self.subpath.clone(),
            no_copy: self.no_copy,
            ..ProjectMount::new(name, &self.target)
        }
    }

    pub fn is_of(&self, volume: &str) -> bool {
        matches!(&self.source, MountSource::Named(name) if name == volume)
    }

    pub fn mode(&self) -> VolumeMode {
        if self.is_read_only { VolumeMode::Ro } else { VolumeMode::Rw }
    }
}
