//! Reads an item of a service's `volumes`, in the short or the long notation.

use mezzo_apps_model::VolumeMode;

use crate::node::Node;

/// The modes by which no mount of a container reaches the host.
const PROPAGATIONS: [&str; 4] = ["private", "rprivate", "slave", "rslave"];
/// Options that change nothing here: agents set no SELinux labels, are not Macs, and copy nothing
/// into named volumes.
const SATISFIED_OPTIONS: [&str; 7] =
    ["rw", "z", "Z", "cached", "delegated", "consistent", "nocopy"];

pub(super) struct Mount<'a> {
    pub origin: Node<'a>,
    pub source: Source,
    pub target: String,
    pub is_read_only: bool,
}

pub(super) enum Source {
    Anonymous,
    /// A key of the top-level `volumes`.
    Named(String),
    Path(String),
    /// The options of a tmpfs, each with a leading comma.
    Tmpfs(String),
}

impl<'a> Mount<'a> {
    /// Returns the valid mounts of a service.
    pub fn all(service: &Node<'a>) -> Vec<Mount<'a>> {
        let read = |item: &Node<'a>| {
            if item.value.is_object() { Mount::long(item) } else { Mount::short(item) }
        };
        service.get("volumes").items().iter().filter_map(read).collect()
    }

    fn new(
        origin: &Node<'a>,
        source: Source,
        target: &str,
        is_read_only: bool,
    ) -> Option<Mount<'a>> {
        let trimmed = target.trim_end_matches('/');
        if !trimmed.starts_with('/') {
            return origin
                .fail(format!("the target '{target}' must be an absolute path other than /"));
        }
        Some(Mount { origin: origin.clone(), source, target: trimmed.to_owned(), is_read_only })
    }

    fn short(item: &Node<'a>) -> Option<Mount<'a>> {
        let text = item.text()?;
        // As in Docker, a single letter before a colon is a drive of Windows.
        let has_drive =
            matches!(text.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
        let Some((colon, _)) = text.match_indices(':').nth(usize::from(has_drive)) else {
            return Mount::new(item, Source::Anonymous, &text, false);
        };

        let name = text[..colon].to_owned();
        let rest = &text[colon + 1..];
        let (target, options) = rest.split_once(':').unwrap_or((rest, "rw"));

        let mut is_read_only = false;
        for option in options.split(',') {
            if option == "ro" {
                is_read_only = true;
            } else if !SATISFIED_OPTIONS.contains(&option) && !PROPAGATIONS.contains(&option) {
                return item.fail(format!("the option '{option}' is not supported; use ro or rw"));
            }
        }

        let is_path = has_drive || name.starts_with(['.', '/', '~', '\\']);
        Mount::new(
            item,
            if is_path { Source::Path(name) } else { Source::Named(name) },
            target,
            is_read_only,
        )
    }

    fn long(item: &Node<'a>) -> Option<Mount<'a>> {
        let bind = item.get("bind");
        bind.get("propagation").choice(&PROPAGATIONS);
        bind.get("recursive").choice(&["enabled", "readonly"]);
        bind.get("selinux").choice(&["z", "Z"]);
        if bind.get("create_host_path").boolean() == Some(false) {
            bind.get("create_host_path")
                .warn("has no effect on a path of the agent, which is created if it is missing");
        }

        let volume = item.get("volume");
        volume.get("nocopy").boolean();
        volume.ignore(&["labels"], "volumes have no labels");
        volume.refuse(&["subpath"], "use one volume for each path");
        item.refuse(&["image"], "copy the files into the service's image");
        item.get("consistency").choice(&["cached", "delegated", "consistent"]);

        let tmpfs = item.get("tmpfs");
        let size = tmpfs.get("size").bytes().map(|bytes| format!(",size={bytes}"));
        let mode = tmpfs.get("mode").mode(0o7777).map(|mode| format!(",mode={mode:o}"));

        let target = item.get("target").required().text();
        let is_read_only = item.get("read_only").is_true();
        let name = item.get("source");
        let source = match item.get("type").required().choice(&["volume", "bind", "tmpfs"])? {
            "volume" => name.text().map_or(Source::Anonymous, Source::Named),
            "bind" => Source::Path(name.required().text()?),
            _ => Source::Tmpfs(size.into_iter().chain(mode).collect()),
        };
        Mount::new(item, source, &target?, is_read_only)
    }

    pub fn is_of(&self, volume: &str) -> bool {
        matches!(&self.source, Source::Named(name) if name == volume)
    }

    pub fn mode(&self) -> VolumeMode {
        if self.is_read_only { VolumeMode::Ro } else { VolumeMode::Rw }
    }
}
