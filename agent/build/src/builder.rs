//! Carries out the steps of a plan, or takes their results from the cache.
//!
//! The result of a step is an image in Buildah's storage. Its name is a hash of the image before
//! the step, of the action, and of all files that the action reads.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_builds::{BuildFailure, BuildRequest, BuildTask, FailureKind};

use crate::base_images::LoginsHidden;
use crate::buildah::Buildah;
use crate::cache::{Cache, STEP_REPOSITORY};
use crate::diagnosis::{io_failure, step_failure};
use crate::digest::{Digest, DigestWriter};
use crate::files::{Filter, Root, Selection, Writer};
use crate::plan::{Action, Copy, Files, Input, Location, MountKind, Source, Step};
use crate::runner::Runner;

const DOCUMENT_MODE: u32 = 0o644;

/// The files that an action reads, for each of its inputs or mounts.
type Inputs = Vec<Vec<Selection>>;

pub struct Builder<'a> {
    buildah: &'a Buildah,
    cache: &'a Cache,
    request: &'a BuildRequest,
    workspace: &'a Path,
    /// The image after each finished step. `None` stands for an image without files.
    results: Vec<Option<Digest>>,
    /// The images from which steps have read.
    mounted: BTreeMap<Digest, Root>,
    has_containers: bool,
}

impl<'a> Builder<'a> {
    /// `workspace` has the contexts of `request`.
    pub fn new(
        buildah: &'a Buildah,
        cache: &'a Cache,
        request: &'a BuildRequest,
        workspace: &'a Path,
        _: LoginsHidden,
    ) -> Builder<'a> {
        Builder {
            buildah,
            cache,
            request,
            workspace,
            results: Vec::new(),
            mounted: BTreeMap::new(),
            has_containers: false,
        }
    }

    /// Returns the image with the files after the last step, unless there are no files.
    pub fn build(mut self, steps: &[Step]) -> Result<Option<Digest>, BuildFailure> {
        let outcome = self.carry_out_all(steps);

        if self.has_containers {
            // The next build removes the files that remain.
            let _ = self.buildah.call("rm", ["--all"]);
        }
        outcome.map(|()| self.results.pop().flatten())
    }

    fn carry_out_all(&mut self, steps: &[Step]) -> Result<(), BuildFailure> {
        for (step, number) in steps.iter().zip(1..) {
            println!("STEP {number}/{}: {}", steps.len(), step.text);
            let result = self.carry_out(step).map_err(|failure| name_step(step, failure))?;
            self.results.push(result);
        }
        Ok(())
    }

    fn carry_out(&mut self, step: &Step) -> Result<Option<Digest>, BuildFailure> {
        let base = self.image(step.base);
        let Some(action) = &step.action else { return Ok(base) };

        let inputs = self.read_inputs(action)?;
        let name = result_name(base, action, &inputs).map_err(step_failure)?;
        if !self.request.no_cache
            && let Some(cached) = self.cache.find(&name).map_err(io_failure("read the cache"))?
        {
            println!("--> Using cache");
            return Ok(Some(cached));
        }

        let container = self.buildah.create(base)?;
        self.perform(action, &inputs, &container).inspect_err(|_| self.has_containers = true)?;
        let result = self.buildah.commit(&container, &name)?;
        self.cache.note_use(result).map_err(io_failure("write the cache"))?;
        Ok(Some(result))
    }

    fn perform(
        &self,
        action: &Action,
        inputs: &Inputs,
        container: &str,
    ) -> Result<(), BuildFailure> {
        let root = self.buildah.mount(container)?;
        match action {
            Action::Run(run) => {
                let Builder { buildah, cache, request, workspace, .. } = *self;
                Runner { buildah, cache, request, workspace }.run(run, inputs, container, &root)
            }
            Action::Copy(copy) => self.copy(copy, inputs, &root).map_err(step_failure),
            Action::CreateDirectory { path, owner } => {
                let owner = (!owner.is_empty()).then(|| root.owner(owner));
                let writer = Writer { owner, ..Writer::new(&root) };
                writer.create_directory(path).map(drop).map_err(step_failure)
            }
        }
    }

    fn copy(&self, copy: &Copy, inputs: &Inputs, root: &Root) -> io::Result<()> {
        // With `--link`, the files must not depend on those of the image.
        let staging = copy.is_linked.then(|| tempfile::tempdir_in(self.workspace)).transpose()?;
        let empty = staging.as_ref().map(|directory| Root::new(directory.path().to_owned()));
        let writer = Writer {
            owner: copy.owner.as_ref().map(|owner| root.owner(owner)),
            mode: copy.mode.as_ref(),
            ..Writer::new(empty.as_ref().unwrap_or(root))
        };

        for (input, selections) in copy.inputs.iter().zip(inputs) {
            for selection in selections {
                match input {
                    Input::Path { unpacks: true, .. } | Input::Url { unpacks: true, .. } => {
                        writer.unpack(selection, &copy.destination)?;
                    }
                    _ => writer.copy(selection, &copy.destination)?,
                }
            }
        }

        if let Some(linked) = &empty {
            let layer = Selection::read(linked, Path::new("/"), &Filter::default())?;
            Writer { replaces: true, ..Writer::new(root) }.copy(&layer, "/")?;
        }
        Ok(())
    }

    fn read_inputs(&mut self, action: &Action) -> Result<Inputs, BuildFailure> {
        match action {
            Action::Copy(copy) => copy.inputs.iter().map(|input| self.read(copy, input)).collect(),
            Action::Run(run) => {
                run.mounts.iter().map(|mount| self.read_mount(&mount.kind)).collect()
            }
            Action::CreateDirectory { .. } => Ok(Vec::new()),
        }
    }

    fn read(&mut self, copy: &Copy, input: &Input) -> Result<Vec<Selection>, BuildFailure> {
        let (root, name) = match input {
            Input::Path { pattern, .. } => {
                let root = self.root(copy.source)?;
                let found = Selection::find(&root, pattern, &copy.excludes, copy.keeps_parents);
                return found.map_err(|error| source_failure(copy.source, pattern, error));
            }
            Input::Url { url, name, checksum, .. } => {
                (self.download(url, name, checksum.as_deref())?, name)
            }
            Input::Document { name, text } => (self.store(name, text).map_err(step_failure)?, name),
        };

        let selection = Selection::read(&root, Path::new(name), &Filter::default());
        Ok(vec![selection.map_err(step_failure)?])
    }

    fn read_mount(&mut self, kind: &MountKind) -> Result<Vec<Selection>, BuildFailure> {
        let (MountKind::Bind(location) | MountKind::Cache { seed: Some(location), .. }) = kind
        else {
            return Ok(Vec::new());
        };

        let Location { source, path } = location;
        let selection = Selection::read(&self.root(*source)?, Path::new(path), &Filter::default());
        Ok(vec![selection.map_err(|error| source_failure(*source, path, error))?])
    }

    /// Returns a directory with the content of `url` in the file `name`.
    fn download(
        &mut self,
        url: &str,
        name: &str,
        checksum: Option<&str>,
    ) -> Result<Root, BuildFailure> {
        let container = self.create_container(None)?;
        let mut arguments = vec!["--quiet".to_owned(), "--retry=1".to_owned()];
        arguments.extend(checksum.map(|checksum| format!("--checksum={checksum}")));
        arguments.extend([container.clone(), url.to_owned(), format!("/{name}")]);

        self.buildah.call("add", arguments).map_err(|failure| match failure.kind {
            FailureKind::Other => FailureKind::Dockerfile.because(failure.reason),
            _ => failure,
        })?;
        self.buildah.mount(&container)
    }

    /// Returns a directory with `text` in the file `name`.
    fn store(&self, name: &str, text: &str) -> io::Result<Root> {
        let root = Root::new(self.empty_directory()?);
        let path = root.resolve(name)?;
        fs::write(&path, text)?;
        fs::set_permissions(path, Permissions::from_mode(DOCUMENT_MODE))?;
        Ok(root)
    }

    fn root(&mut self, source: Source) -> Result<Root, BuildFailure> {
        let directory = match source {
            Source::Context => self.workspace.join(BuildTask::CONTEXT_DIR),
            Source::NamedContext(index) => self.workspace.join(BuildTask::named_context_dir(index)),
            Source::Files(files) => match self.image(files) {
                Some(image) => return self.mount(image),
                None => self.empty_directory().map_err(step_failure)?,
            },
        };
        Ok(Root::new(directory))
    }

    fn mount(&mut self, image: Digest) -> Result<Root, BuildFailure> {
        if !self.mounted.contains_key(&image) {
            let container = self.create_container(Some(image))?;
            self.mounted.insert(image, self.buildah.mount(&container)?);
        }
        Ok(self.mounted[&image].clone())
    }

    /// Creates a container that lasts until the end of the build.
    fn create_container(&mut self, image: Option<Digest>) -> Result<String, BuildFailure> {
        self.has_containers = true;
        self.buildah.create(image)
    }

    fn empty_directory(&self) -> io::Result<PathBuf> {
        Ok(tempfile::tempdir_in(self.workspace)?.keep())
    }

    fn image(&self, files: Files) -> Option<Digest> {
        match files {
            Files::Empty => None,
            Files::Image(id) => Some(id),
            Files::Step(index) => self.results[index],
        }
    }
}

fn result_name(base: Option<Digest>, action: &Action, inputs: &Inputs) -> io::Result<String> {
    let mut hasher = DigestWriter::new(io::sink());
    let mut output = BufWriter::new(&mut hasher);

    serde_json::to_writer(&mut output, &(base, action))?;
    for selections in inputs {
        writeln!(output, "{}", selections.len())?;
        for selection in selections {
            selection.describe(&mut output)?;
        }
    }

    drop(output);
    Ok(format!("{STEP_REPOSITORY}:{}", hasher.finish().1.hex()))
}

fn source_failure(source: Source, path: &str, error: io::Error) -> BuildFailure {
    let path = path.trim_start_matches('/');
    match (error.kind(), source) {
        (ErrorKind::NotFound, Source::Files(_)) => {
            FailureKind::Dockerfile.because(format_args!("that stage or image has no {path}"))
        }
        (ErrorKind::NotFound, _) => FailureKind::Dockerfile
            .because(format_args!("the context has no {path}; check the path, and .dockerignore")),
        _ => step_failure(error),
    }
}

fn name_step(step: &Step, failure: BuildFailure) -> BuildFailure {
    failure.kind.because(format_args!("line {}: {}", step.line, failure.reason))
}
