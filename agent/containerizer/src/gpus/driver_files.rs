//! Translates the edits of CDI specifications into mounts and links.
//!
//! Hooks are never executed: they would run as root of the host on the files of an untrusted image.
//! The two hooks of NVIDIA that libraries depend on, `create-symlinks` and `update-ldcache`, are
//! replaced by links.
//!
//! So `ldconfig -p` does not list the libraries. `additionalGids` is ignored.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_agent_container::{Link, Mount, MountSource, path_bytes};

use super::cdi::Edits;

/// Directory with a link to each library of the driver. Mesos uses the same path, and CUDA's images
/// expect it.
const LIBRARY_DIRECTORY: &str = "/usr/local/nvidia/lib64";

/// The part of the host's GPU driver that a container with an image receives.
#[derive(Debug, Default)]
pub(crate) struct DriverFiles {
    pub(crate) mounts: Vec<Mount>,
    pub(crate) links: Vec<Link>,
    pub(crate) environment: Vec<(String, String)>,
    /// A directory that the dynamic linker must search.
    pub(crate) library_directory: Option<&'static str>,
}

#[derive(Debug, thiserror::Error)]
#[error("could not open {path} of the agent's CDI specification; generate the specification again")]
pub(crate) struct MissingFile {
    path: PathBuf,
    source: io::Error,
}

impl DriverFiles {
    /// Looks up the files of `edits` on the host. Blocks briefly.
    pub(crate) fn resolve(edits: &[Edits]) -> Result<DriverFiles, MissingFile> {
        let mut files = DriverFiles::default();
        for node in edits.iter().flat_map(|edits| &edits.device_nodes) {
            // The driver creates some nodes only on demand.
            if let Ok(source) = node.host_path().canonicalize() {
                files.mounts.push(Mount::new(
                    path_bytes(&node.path),
                    MountSource::Device(path_bytes(source)),
                    false,
                ));
            }
        }

        let folders =
            Vec::from_iter(hook_values(edits, "update-ldcache", "--folder").map(Path::new));
        let is_library =
            |path: &Path| path.parent().is_some_and(|parent| folders.contains(&parent));
        let mut links = BTreeMap::new();
        let mut libraries = Vec::new();
        let mut host_links = HostLinks::default();
        for mount in edits.iter().flat_map(|edits| &edits.mounts) {
            let path = &mount.host_path;
            let target = &mount.container_path;
            let source =
                path.canonicalize().map_err(|source| MissingFile { path: path.clone(), source })?;
            if is_library(target) {
                links.extend(
                    host_links
                        .names_of(&source)
                        .map(|name| (target.with_file_name(name), target.clone())),
                );
                libraries.push(target.clone());
            }

            let read_only = mount.options.iter().any(|option| option == "ro");
            files.mounts.push(Mount::new(
                path_bytes(target),
                MountSource::Path(path_bytes(source)),
                read_only,
            ));
        }

        let listed = hook_values(edits, "create-symlinks", "--link")
            .filter_map(|link| link.split_once("::"));
        links.extend(listed.map(|(target, path)| (path.into(), target.into())));

        // Link every library into one directory.
        libraries.extend(links.keys().filter(|path| is_library(path)).cloned());
        files.library_directory = (!libraries.is_empty()).then_some(LIBRARY_DIRECTORY);
        for library in libraries {
            let name = library.file_name().unwrap_or_default();
            links.entry(Path::new(LIBRARY_DIRECTORY).join(name)).or_insert(library);
        }

        let links = links
            .iter()
            .map(|(path, target)| Link { path: path_bytes(path), target: path_bytes(target) });
        files.links = links
            .filter(|link| files.mounts.iter().all(|mount| mount.target != link.path))
            .collect();

        let variables =
            edits.iter().flat_map(|edits| &edits.env).filter_map(|entry| entry.split_once('='));
        files.environment = variables.map(|(name, value)| (name.into(), value.into())).collect();
        Ok(files)
    }
}

/// Returns the values of `flag` in all hooks with the subcommand `command`.
fn hook_values<'a>(
    edits: &'a [Edits],
    command: &'a str,
    flag: &'a str,
) -> impl Iterator<Item = &'a str> {
    let hooks = edits.iter().flat_map(|edits| &edits.hooks);
    let hooks = hooks.filter(move |hook| hook.args.iter().any(|argument| argument == command));
    hooks
        .flat_map(|hook| hook.args.windows(2))
        .filter(move |pair| pair[0] == flag)
        .map(|pair| pair[1].as_str())
}

/// The names and targets of the symbolic links in directories of the host. A specification lists
/// `libcuda.so.550.1`, but programs load `libcuda.so.1`, a link that `ldconfig` has created beside
/// it.
#[derive(Default)]
struct HostLinks(BTreeMap<PathBuf, Vec<(OsString, PathBuf)>>);

impl HostLinks {
    fn names_of(&mut self, library: &Path) -> impl Iterator<Item = &OsString> {
        let directory = library.parent().unwrap_or(library);
        let links = self.0.entry(directory.to_owned()).or_insert_with(|| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            entries
                .filter_map(|entry| Some((entry.file_name(), entry.path().read_link().ok()?)))
                .collect()
        });
        links
            .iter()
            .filter(move |(_, target)| target.file_name() == library.file_name())
            .map(|(name, _)| name)
    }
}
