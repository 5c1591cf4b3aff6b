//! Carries out the steps of a plan, or takes their results from the cache.
//!
//! The result of a step is one layer. Its key in the cache is a hash of the layers before the step,
//! of the action, and of all files that the action reads.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use mezzo_builds::{BuildFailure, BuildRequest, BuildTask, FailureKind};

use crate::base_images::LoginsHidden;
use crate::buildah::Buildah;
use crate::cache::Cache;
use crate::diagnosis::{io_failure, step_failure};
use crate::digest::{Digest, DigestWriter};
use crate::files::{Changes, Filter, Root, Selection, Writer};
use crate::layer::Layer;
use crate::overlay::Overlay;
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
    /// The layers after each finished step, the lowest first.
    results: Vec<Vec<Layer>>,
    /// The file systems from which steps have read, by their top layers.
    mounted: BTreeMap<Option<Digest>, Root>,
    has_downloads: bool,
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
            has_downloads: false,
        }
    }

    /// Returns the layers after the last step.
    pub fn build(mut self, steps: &[Step]) -> Result<Vec<Layer>, BuildFailure> {
        let outcome = self.carry_out_all(steps);

        if self.has_downloads {
            self.buildah.remove_downloads();
        }
        outcome.map(|()| self.results.pop().unwrap_or_default())
    }

    fn carry_out_all(&mut self, steps: &[Step]) -> Result<(), BuildFailure> {
        for (step, number) in steps.iter().zip(1..) {
            println!("STEP {number}/{}: {}", steps.len(), step.text);
            let result = self.carry_out(step).map_err(|failure| name_step(step, failure))?;
            self.results.push(result);
        }
        Ok(())
    }

    fn carry_out(&mut self, step: &Step) -> Result<Vec<Layer>, BuildFailure> {
        let mut layers = self.layers(step.base)?;
        let Some(action) = &step.action else { return Ok(layers) };

        let inputs = self.read_inputs(action)?;
        let key = cache_key(top(&layers), action, &inputs).map_err(step_failure)?;
        if !self.request.no_cache
            && let Some(cached) = self.cache.find_step(key).map_err(io_failure("read the cache"))?
        {
            println!("--> Using cache");
            layers.push(cached);
            return Ok(layers);
        }

        let overlay =
            Overlay::mount(&layers, self.workspace).map_err(io_failure("mount layers"))?;
        self.perform(action, &inputs, &overlay.root())?;
        let layer = self.commit(key, overlay, &layers).map_err(io_failure("store the step"))?;
        layers.push(layer);
        Ok(layers)
    }

    fn perform(&self, action: &Action, inputs: &Inputs, root: &Root) -> Result<(), BuildFailure> {
        match action {
            Action::Run(run) => {
                let Builder { cache, request, workspace, .. } = *self;
                Runner { cache, request, workspace }.run(run, inputs, root)
            }
            Action::Copy(copy) => self.copy(copy, inputs, root).map_err(step_failure),
            Action::CreateDirectory { path, owner } => {
                let owner = (!owner.is_empty()).then(|| root.owner(owner));
                let writer = Writer { owner, ..Writer::new(root) };
                writer.create_directory(path).map(drop).map_err(step_failure)
            }
        }
    }

    /// Turns the changes above `base` into a layer of the cache.
    fn commit(&mut self, key: Digest, overlay: Overlay, base: &[Layer]) -> io::Result<Layer> {
        let draft = overlay.close()?;
        let mut changes = Changes::read(&draft.files())?;
        let omitted = changes.drop_unchanged(&self.mount(base)?)?;

        let id = draft.seal(top(base), &changes, omitted)?;
        self.cache.add_step(key, id, &draft)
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
                self.has_downloads = true;
                (self.buildah.download(url, name, checksum.as_deref())?, name)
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

    /// Returns a directory with `text` in the file `name`.
    fn store(&self, name: &str, text: &str) -> io::Result<Root> {
        let root = Root::new(tempfile::tempdir_in(self.workspace)?.keep());
        let path = root.resolve(name)?;
        fs::write(&path, text)?;
        fs::set_permissions(path, Permissions::from_mode(DOCUMENT_MODE))?;
        Ok(root)
    }

    fn root(&mut self, source: Source) -> Result<Root, BuildFailure> {
        let directory = match source {
            Source::Context => self.workspace.join(BuildTask::CONTEXT_DIR),
            Source::NamedContext(index) => self.workspace.join(BuildTask::named_context_dir(index)),
            Source::Files(files) => {
                return self.mount(&self.layers(files)?).map_err(io_failure("mount layers"));
            }
        };
        Ok(Root::new(directory))
    }

    fn mount(&mut self, layers: &[Layer]) -> io::Result<Root> {
        if !self.mounted.contains_key(&top(layers)) {
            self.mounted.insert(top(layers), Overlay::mount(layers, self.workspace)?.root());
        }
        Ok(self.mounted[&top(layers)].clone())
    }

    fn layers(&self, files: Files) -> Result<Vec<Layer>, BuildFailure> {
        match files {
            Files::Empty => Ok(Vec::new()),
            Files::Image(id) => {
                self.cache.storage().layers_of(id).map_err(io_failure("read the cache"))
            }
            Files::Step(index) => Ok(self.results[index].clone()),
        }
    }
}

fn top(layers: &[Layer]) -> Option<Digest> {
    layers.last().map(|layer| layer.id)
}

fn cache_key(base: Option<Digest>, action: &Action, inputs: &Inputs) -> io::Result<Digest> {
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
    Ok(hasher.finish().1)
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
