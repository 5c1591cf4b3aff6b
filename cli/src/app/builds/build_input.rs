//! The settings and the files of a build, as its task reads them.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use mezzo_apps_compose::ImageEntry;
use mezzo_builds::{
    Build, BuildRequest, BuildSecret, BuildTask, Dockerfile, IgnoreFile, NamedContext,
    PatternError, SecretSource,
};

use super::archive::{Archive, Summary};
use super::context::{Context, ReadError, unreadable};
use crate::output::failure::Failure;

/// The default names of a Dockerfile and of its patterns, in the order of the search.
const DOCKERFILE_NAMES: [&str; 3] = ["Dockerfile", "dockerfile", "Containerfile"];
const IGNORE_FILE_NAMES: [&str; 2] = [".dockerignore", ".containerignore"];

/// Maximum size of a Dockerfile, of its patterns, and of a secret. Each is held in memory.
const FILE_BYTES_MAX: u64 = 1 << 20;

const CONFIGURATION_DOCKERFILE: &str = "FROM scratch\nCOPY . /\n";

/// The standard input of a build task.
#[derive(Debug)]
pub(super) struct BuildInput {
    request: BuildRequest,
    context: Context,
    /// The directories of the request's `named_contexts`, in the same order.
    named_contexts: Vec<Context>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("the context {} is not a local directory", .0.display())]
    NoDirectory(PathBuf),
    #[error("{} has no Dockerfile; add that file, or name another file", .0.display())]
    NoDockerfile(PathBuf),
    #[error("{} is too large: the limit is {} MiB", .0.display(), FILE_BYTES_MAX >> 20)]
    FileTooLarge(PathBuf),
    #[error(
        "the Dockerfile, the arguments and the secrets are too large: the limit is {} MiB",
        BuildRequest::BYTES_MAX >> 20
    )]
    RequestTooLarge,
    #[error("could not use {}", .0.display())]
    Pattern(PathBuf, #[source] PatternError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Context(ReadError),
    #[error("could not write the sources")]
    Write(#[from] io::Error),
}

impl From<SourceError> for Failure {
    fn from(error: SourceError) -> Failure {
        let failure = Failure::of(&error);
        match error {
            SourceError::Context(_) => {
                failure.hint("if the image does not need that path, add it to .dockerignore")
            }
            _ => failure,
        }
    }
}

impl BuildInput {
    /// Reads the files that the request contains, and the patterns of each context.
    pub(super) fn read(build: Build) -> Result<BuildInput, SourceError> {
        check_directory(&build.context)?;
        let (dockerfile, own_patterns) = read_dockerfile(build.dockerfile, &build.context)?;
        let context = open_context(build.context, own_patterns)?;

        let mut request = BuildRequest {
            dockerfile,
            target: build.target,
            arguments: build.args,
            labels: build.labels,
            platforms: build.platforms,
            no_cache: build.no_cache,
            pull: build.pull,
            ..BuildRequest::default()
        };

        for (id, source) in build.secrets {
            let value = match source {
                SecretSource::File(path) => BuildSecret(read_file(&path)?),
                SecretSource::Value(value) => value,
            };
            request.secrets.insert(id, value);
        }

        let mut named_contexts = Vec::new();
        for (name, named) in build.contexts {
            match named {
                NamedContext::Directory(root) => {
                    check_directory(&root)?;
                    named_contexts.push(open_context(root, None)?);
                    request.named_contexts.push(name);
                }
                NamedContext::Image(image) => _ = request.image_contexts.insert(name, image),
            }
        }
        Ok(BuildInput { request, context, named_contexts })
    }

    /// Describes an image that has only `entries`.
    pub(super) fn configuration(entries: Vec<ImageEntry>) -> BuildInput {
        let dockerfile = CONFIGURATION_DOCKERFILE.to_owned();
        BuildInput {
            request: BuildRequest { dockerfile, ..BuildRequest::default() },
            context: Context::Entries(entries),
            named_contexts: Vec::new(),
        }
    }

    pub(super) fn request(&self) -> &BuildRequest {
        &self.request
    }

    /// Writes the request and the current files. The summary describes exactly these bytes. After
    /// an error, the output lacks the entry that starts the build.
    pub(super) fn write(&self, mut output: impl Write) -> Result<Summary, SourceError> {
        let mut line = serde_json::to_vec(&self.request).map_err(io::Error::from)?;
        line.push(b'\n');
        if line.len() > BuildRequest::BYTES_MAX {
            return Err(SourceError::RequestTooLarge);
        }
        output.write_all(&line)?;

        let mut archive = Archive::new(output, &self.hashed_settings()?);
        let top = Path::new(BuildTask::CONTEXT_DIR);
        self.context.pack(top, &mut archive).map_err(SourceError::Context)?;
        for (index, context) in self.named_contexts.iter().enumerate() {
            let top = BuildTask::named_context_dir(index);
            context.pack(Path::new(&top), &mut archive).map_err(SourceError::Context)?;
        }
        Ok(archive.finish()?)
    }

    /// Returns the part of the request that the hash covers.
    fn hashed_settings(&self) -> io::Result<Vec<u8>> {
        // A later build without these switches must find the image of this build.
        let mut request = BuildRequest { no_cache: false, pull: false, ..self.request.clone() };

        // The scheduler stores the hash, with which a reader could test guesses of a secret.
        for BuildSecret(value) in request.secrets.values_mut() {
            value.clear();
        }
        Ok(serde_json::to_vec(&request)?)
    }
}

fn check_directory(path: &Path) -> Result<(), SourceError> {
    if path.is_dir() { Ok(()) } else { Err(SourceError::NoDirectory(path.to_owned())) }
}

/// Returns the text of the Dockerfile, and the path at which it may have its own patterns.
fn read_dockerfile(
    dockerfile: Dockerfile,
    context: &Path,
) -> Result<(String, Option<PathBuf>), SourceError> {
    let path = match dockerfile {
        Dockerfile::Inline(text) => return Ok((text, None)),
        Dockerfile::Path(path) => path,
        Dockerfile::Default => first_present(DOCKERFILE_NAMES.map(|name| context.join(name)))
            .ok_or_else(|| SourceError::NoDockerfile(context.to_owned()))?,
    };

    let text = read_text(&path)?;
    let mut patterns = path.into_os_string();
    patterns.push(IGNORE_FILE_NAMES[0]);
    Ok((text, Some(patterns.into())))
}

/// Reads the patterns of a context. If the file `own_patterns` exists, it replaces the context's.
fn open_context(root: PathBuf, own_patterns: Option<PathBuf>) -> Result<Context, SourceError> {
    let candidates = own_patterns.into_iter().chain(IGNORE_FILE_NAMES.map(|name| root.join(name)));
    let ignored = match first_present(candidates) {
        Some(path) => {
            read_text(&path)?.parse().map_err(|error| SourceError::Pattern(path, error))?
        }
        None => IgnoreFile::default(),
    };
    Ok(Context::Directory { root, ignored })
}

/// A broken link counts as present: without its patterns, private files would be sent.
fn first_present(paths: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    paths.into_iter().find(|path| path.symlink_metadata().is_ok())
}

fn read_text(path: &Path) -> Result<String, SourceError> {
    let text = String::from_utf8(read_file(path)?);
    let text = text.map_err(|_| io::Error::other("it is not UTF-8; save it in that encoding"));
    Ok(text.map_err(unreadable(path))?)
}

fn read_file(path: &Path) -> Result<Vec<u8>, SourceError> {
    let file = File::open(path).map_err(unreadable(path))?;
    let mut content = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content).map_err(unreadable(path))?;

    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(SourceError::FileTooLarge(path.to_owned()));
    }
    Ok(content)
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::os::unix::net::UnixListener;
    use std::time::{Duration, UNIX_EPOCH};

    use tempfile::TempDir;

    use super::*;

    /// Creates a context with a Dockerfile and `files`, and a build of that context.
    fn project(files: &[(&str, &str)]) -> (TempDir, Build) {
        let directory = TempDir::new().unwrap();
        for (name, content) in [("Dockerfile", "FROM scratch")].iter().chain(files) {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }

        let build = Build { context: directory.path().to_owned(), ..Build::default() };
        (directory, build)
    }

    fn hash(build: &Build) -> String {
        BuildInput::read(build.clone()).unwrap().write(io::sink()).unwrap().hash
    }

    /// Returns the entries of the archive that follows the request.
    fn entries(input: &[u8]) -> Vec<(String, tar::Header)> {
        let start = input.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        let mut archive = tar::Archive::new(&input[start..]);
        let entries = archive.entries().unwrap().map(Result::unwrap);
        entries
            .map(|entry| (entry.path().unwrap().display().to_string(), entry.header().clone()))
            .collect()
    }

    fn sent(build: &Build) -> Vec<(String, tar::Header)> {
        let mut input = Vec::new();
        BuildInput::read(build.clone()).unwrap().write(&mut input).unwrap();
        entries(&input)
    }

    fn sent_names(build: &Build) -> String {
        Vec::from_iter(sent(build).into_iter().map(|(name, _)| name)).join(" ")
    }

    #[test]
    fn exception_brings_back_only_its_file_and_its_parents() {
        let patterns = "Dockerfile\n.*\nvendor\n!vendor/*/keep";
        let (_directory, build) = project(&[
            (".dockerignore", patterns),
            ("vendor/a/drop", ""),
            ("vendor/b/keep", ""),
            ("vendor/c/drop", ""),
            ("z", ""),
        ]);

        assert_eq!(
            sent_names(&build),
            "context context/vendor context/vendor/b context/vendor/b/keep context/z end"
        );
    }

    #[test]
    fn dockerfile_and_named_context_have_their_own_patterns() {
        let (directory, mut build) = project(&[
            (".dockerignore", "a"),
            ("Dockerfile.dockerignore", "*\n!a"),
            ("a", ""),
            ("docs/.dockerignore", ".*"),
            ("docs/b", ""),
        ]);
        build
            .contexts
            .insert("docs".into(), NamedContext::Directory(directory.path().join("docs")));

        assert_eq!(sent_names(&build), "context context/a context-0 context-0/b end");
    }

    #[test]
    fn sends_modes_times_and_links_but_no_sockets() {
        let (directory, build) = project(&[("run", "x")]);
        let program = File::open(directory.path().join("run")).unwrap();
        program.set_permissions(Permissions::from_mode(0o750)).unwrap();
        program.set_modified(UNIX_EPOCH + Duration::from_secs(77)).unwrap();
        symlink("/etc", directory.path().join("settings")).unwrap();
        let _socket = UnixListener::bind(directory.path().join("socket")).unwrap();

        let entries = sent(&build);
        let [_, _, (_, program), (_, link), _] = &entries[..] else { panic!("{entries:?}") };
        assert_eq!((program.mode().unwrap(), program.mtime().unwrap()), (0o750, 77));
        assert_eq!(link.link_name().unwrap().unwrap(), Path::new("/etc"));
    }

    #[test]
    fn hash_changes_with_each_part_of_the_image() {
        let (directory, mut build) = project(&[("a", "1")]);
        let path = |name| directory.path().join(name);
        let mut hashes = vec![hash(&build)];
        let mut assert_new = |build: &Build| {
            let hash = hash(build);
            assert!(!hashes.contains(&hash), "step {}", hashes.len());
            hashes.push(hash);
        };

        fs::write(path("a"), "2").unwrap();
        assert_new(&build);
        fs::rename(path("a"), path("b")).unwrap();
        assert_new(&build);
        fs::set_permissions(path("b"), Permissions::from_mode(0o700)).unwrap();
        assert_new(&build);
        symlink("a", path("link")).unwrap();
        assert_new(&build);
        fs::remove_file(path("link")).unwrap();
        symlink("b", path("link")).unwrap();
        assert_new(&build);

        build.args.insert("A".into(), "1".into());
        assert_new(&build);
        build.dockerfile = Dockerfile::Inline("FROM alpine".into());
        assert_new(&build);
    }

    #[test]
    fn hash_omits_times_ignored_files_and_values_of_secrets() {
        let with_secret = |build: Build, value: &str| Build {
            secrets: [("token".to_owned(), SecretSource::Value(BuildSecret(value.into())))].into(),
            ..build
        };
        let (_first, build) = project(&[(".dockerignore", "log"), ("a", "1")]);
        let (second, other) = project(&[(".dockerignore", "log"), ("a", "1"), ("log", "x")]);
        File::open(second.path().join("a")).unwrap().set_modified(UNIX_EPOCH).unwrap();

        let other = Build { name: "other".into(), no_cache: true, pull: true, ..other };
        assert_eq!(hash(&with_secret(build, "1")), hash(&with_secret(other, "22")));
    }

    #[test]
    fn unreadable_file_withholds_the_last_entry() {
        let source = Some("/nonexistent".into());
        let entry = ImageEntry { path: "a".into(), source, mode: 0o644 };
        let input = BuildInput::configuration(vec![entry]);

        let mut output = Vec::new();
        let error = input.write(&mut output).unwrap_err();

        assert_eq!(error.to_string(), "could not read /nonexistent");
        assert!(entries(&output).iter().all(|(name, _)| name != BuildTask::END_ENTRY));
    }
}
