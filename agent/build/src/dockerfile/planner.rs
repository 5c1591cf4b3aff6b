//! Evaluates the stages that the target needs.

use std::collections::BTreeMap;

use mezzo_builds::{BuildFailure, BuildRequest, BuilderSettings, FailureKind};

use super::error::Error;
use super::instruction::{self, Instruction};
use super::run::Names;
use super::stage::{Stage, declare_arguments};
use super::words::Variables;
use super::{copy, run};
use crate::digest::Digest;
use crate::image::Image;
use crate::plan::{Action, Copy, Files, Plan, Source, Step};

/// Maximum number of stages, each of which can need the previous one on the stack.
const STAGES_MAX: usize = 500;
const DOCKER_HUB: &str = "docker.io";
const FROM_USAGE: Error = Error::Usage("FROM IMAGE, or FROM IMAGE AS NAME");

/// The source of base images.
pub trait Registries {
    /// Returns the id of an image, and its configuration. `name` has a host, and either a
    /// tag or a digest.
    fn pull(&mut self, name: &str, architecture: &str) -> Result<(Digest, Image), BuildFailure>;
}

/// Evaluates the Dockerfile of `request`, and pulls the images that it needs.
pub fn plan(
    request: &BuildRequest,
    settings: &BuilderSettings,
    registries: &mut dyn Registries,
) -> Result<Plan, BuildFailure> {
    // Editors on Windows begin a file with a byte order mark.
    let dockerfile = request.dockerfile.trim_start_matches('\u{feff}');
    let escape = instruction::escape_character(dockerfile)?;
    let instructions = instruction::parse(dockerfile, escape)?;

    let first = instructions.iter().position(|instruction| instruction.keyword != "ARG");
    let (arguments, instructions) = instructions.split_at(first.unwrap_or(instructions.len()));
    let definitions = Definition::split(instructions)?;
    let target = find_target(&definitions, request.target.as_deref())?;

    let values = predefined_arguments(request, &settings.architecture, &definitions[target]);
    let mut globals = Variables { values, escape };
    for instruction in arguments {
        declare_arguments(instruction, &mut globals, &request.arguments, &BTreeMap::new())
            .map_err(|error| error.at(instruction.line))?;
    }

    let mut planner = Planner {
        request,
        settings,
        registries,
        definitions: &definitions,
        globals,
        current: target,
        stages: BTreeMap::new(),
        steps: Vec::new(),
    };
    let mut image = planner.stage(target)?.image;
    image.config.labels.extend(request.labels.clone());
    Ok(Plan { steps: planner.steps, image })
}

/// The text of one stage.
struct Definition<'a> {
    from: &'a Instruction,
    base: &'a str,
    /// In lowercase.
    name: Option<String>,
    instructions: &'a [Instruction],
}

impl<'a> Definition<'a> {
    fn split(instructions: &'a [Instruction]) -> Result<Vec<Definition<'a>>, BuildFailure> {
        let mut definitions = Vec::new();

        for stage in instructions.chunk_by(|_, next| next.keyword != "FROM") {
            let [from, instructions @ ..] = stage else { continue };
            if from.keyword != "FROM" {
                let reason = format!("line {}: write a FROM before this instruction", from.line);
                return Err(FailureKind::Dockerfile.because(reason));
            }
            if definitions.len() == STAGES_MAX {
                return Err(Error::Limit { what: "stages", limit: STAGES_MAX }.at(from.line));
            }

            let (base, name) = match Vec::from_iter(from.arguments.split_whitespace())[..] {
                [base] => (base, None),
                [base, word, name] if word.eq_ignore_ascii_case("as") => (base, Some(name)),
                _ => return Err(FROM_USAGE.at(from.line)),
            };
            let name = name.map(str::to_lowercase);
            definitions.push(Definition { from, base, name, instructions });
        }
        Ok(definitions)
    }
}

fn find_stage(definitions: &[Definition<'_>], name: &str) -> Option<usize> {
    let name = Some(name.to_lowercase());
    definitions.iter().rposition(|definition| definition.name == name)
}

fn find_target(definitions: &[Definition<'_>], name: Option<&str>) -> Result<usize, BuildFailure> {
    let (index, reason) = match name {
        Some(name) => (find_stage(definitions, name), format!("it has no stage {name}")),
        None => (definitions.len().checked_sub(1), "it has no FROM".to_owned()),
    };
    index.ok_or_else(|| FailureKind::Dockerfile.because(reason))
}

fn predefined_arguments(
    request: &BuildRequest,
    architecture: &str,
    target: &Definition<'_>,
) -> BTreeMap<String, String> {
    let platform = format!("linux/{architecture}");
    let stage = target.name.as_deref().unwrap_or("default");
    let mut values = BTreeMap::from([("TARGETSTAGE".to_owned(), stage.to_owned())]);

    for prefix in ["BUILD", "TARGET"] {
        let parts = [
            ("PLATFORM", &*platform),
            ("OS", "linux"),
            ("OSVERSION", ""),
            ("ARCH", architecture),
            ("VARIANT", ""),
        ];
        values.extend(parts.map(|(part, value)| (format!("{prefix}{part}"), value.to_owned())));
    }
    for (name, value) in &mut values {
        if let Some(requested) = request.arguments.get(name) {
            value.clone_from(requested);
        }
    }
    values
}

struct Planner<'a> {
    request: &'a BuildRequest,
    settings: &'a BuilderSettings,
    registries: &'a mut dyn Registries,
    definitions: &'a [Definition<'a>],
    /// The arguments before the first stage.
    globals: Variables,
    /// The index of the stage that is being evaluated.
    current: usize,
    /// The finished stages, by index.
    stages: BTreeMap<usize, Stage>,
    steps: Vec<Step>,
}

impl Planner<'_> {
    /// Returns the state at the end of a stage, whose steps are then in the plan.
    fn stage(&mut self, index: usize) -> Result<Stage, BuildFailure> {
        if let Some(stage) = self.stages.get(&index) {
            return Ok(stage.clone());
        }
        let definition = &self.definitions[index];
        let caller = std::mem::replace(&mut self.current, index);

        let line = definition.from.line;
        let mut stage = self.begin(definition).map_err(|error| error.at(line))?;
        let mut triggers = Vec::new();
        for text in std::mem::take(&mut stage.image.config.on_build) {
            let parsed = instruction::parse(&text, '\\')?;
            triggers.extend(parsed.into_iter().map(|mut trigger| {
                trigger.line = line;
                trigger
            }));
        }

        for instruction in triggers.iter().chain(definition.instructions) {
            let action = self.evaluate(instruction, &mut stage);
            let action = action.map_err(|error| error.at(instruction.line))?;
            self.add_step(instruction, action, &mut stage);
        }

        self.current = caller;
        self.stages.insert(index, stage.clone());
        Ok(stage)
    }

    /// Evaluates the `FROM` of a stage.
    fn begin(&mut self, definition: &Definition<'_>) -> Result<Stage, Error> {
        definition.from.check_flags(&["platform"])?;
        let platform =
            self.globals.expand(definition.from.value("platform").unwrap_or_default())?;
        let name = self.globals.expand(definition.base)?;
        let mut action = None;

        let earlier = find_stage(&self.definitions[..self.current], &name);
        let mut stage = if let Some(context) = self.named_context(&name) {
            action = Some(Action::Copy(Copy::everything(context)));
            self.image("scratch", &platform)?
        } else if let Some(index) = earlier.filter(|&index| !self.is_replaced(index)) {
            let Stage { files, image, variables, .. } = self.stage(index)?;
            Stage::new(files, image, variables)
        } else {
            self.image(&name, &platform)?
        };

        self.add_step(definition.from, action, &mut stage);
        Ok(stage)
    }

    fn evaluate(
        &mut self,
        instruction: &Instruction,
        stage: &mut Stage,
    ) -> Result<Option<Action>, Error> {
        match instruction.keyword.as_str() {
            "ADD" | "COPY" => {
                let source = instruction.value("from").map(|name| self.source(name)).transpose()?;
                let copy = copy::evaluate(instruction, stage, source.unwrap_or(Source::Context))?;
                Ok(Some(Action::Copy(copy)))
            }
            "ARG" => {
                let requested = &self.request.arguments;
                declare_arguments(
                    instruction,
                    &mut stage.variables,
                    requested,
                    &self.globals.values,
                )?;
                Ok(None)
            }
            "RUN" => Ok(Some(Action::Run(run::evaluate(instruction, stage, self)?))),
            "WORKDIR" => stage.enter_directory(instruction),
            _ => stage.configure(instruction).map(|()| None),
        }
    }

    fn add_step(&mut self, instruction: &Instruction, action: Option<Action>, stage: &mut Stage) {
        let base = std::mem::replace(&mut stage.files, Files::Step(self.steps.len()));
        let text = instruction.text.clone();
        self.steps.push(Step { line: instruction.line, text, base, action });
    }

    /// Begins a stage on an image, which a context of the request can replace.
    fn image(&mut self, name: &str, platform: &str) -> Result<Stage, Error> {
        let variables = Variables { values: BTreeMap::new(), escape: self.globals.escape };
        let architecture = self.architecture(platform).to_owned();

        let mut replacements = self.request.image_contexts.iter();
        let replacement = replacements.find(|(context, _)| self.is_same_name(context, name));
        let (files, image) = match replacement.map_or(name, |(_, image)| image) {
            "" => return Err(Error::invalid("image", name, "give its ARG a default")),
            "scratch" => {
                let mut image = Image::empty(&architecture);
                image.config.working_dir = "/".to_owned();
                (Files::Empty, image)
            }
            name if name.starts_with("mezzo://") => {
                let remedy = "use the stages of one Dockerfile";
                return Err(Error::Unsupported { what: "a built image as a base", remedy });
            }
            name => {
                let name = qualify(name, &self.settings.default_registry);
                let (id, image) = self.registries.pull(&name, &architecture)?;
                (Files::Image(id), image)
            }
        };
        Ok(Stage::new(files, image, variables))
    }

    /// Returns the architecture of a platform such as `linux/arm64/v8`, or else that of the agent.
    fn architecture<'a>(&'a self, platform: &'a str) -> &'a str {
        match platform.split('/').find(|part| *part != "linux") {
            None | Some("") => &self.settings.architecture,
            Some("x86_64" | "x86-64") => "amd64",
            Some("aarch64") => "arm64",
            Some(architecture) => architecture,
        }
    }

    fn named_context(&self, name: &str) -> Option<Source> {
        let mut contexts = self.request.named_contexts.iter();
        contexts.position(|context| self.is_same_name(context, name)).map(Source::NamedContext)
    }

    /// Returns whether the request has an image in place of a stage.
    fn is_replaced(&self, index: usize) -> bool {
        let name = self.definitions[index].name.as_ref();
        name.is_some_and(|name| self.request.image_contexts.contains_key(name))
    }

    fn is_same_name(&self, first: &str, second: &str) -> bool {
        let registry = &self.settings.default_registry;
        qualify(first, registry) == qualify(second, registry)
    }
}

impl Names for Planner<'_> {
    fn source(&mut self, name: &str) -> Result<Source, Error> {
        if name.contains('$') {
            let rule = "name the image in a stage of its own, as in FROM $IMAGE AS tools";
            return Err(Error::invalid("source", name, rule));
        }
        if let Some(context) = self.named_context(name) {
            return Ok(context);
        }

        let stage = match name.parse().ok().or_else(|| find_stage(self.definitions, name)) {
            Some(index) if index >= self.current => {
                return Err(Error::invalid("source", name, "move that stage above this stage"));
            }
            Some(index) if !self.is_replaced(index) => self.stage(index)?,
            _ => self.image(name, "")?,
        };
        Ok(Source::Files(stage.files))
    }

    fn has_secret(&self, id: &str) -> bool {
        self.request.secrets.contains_key(id)
    }
}

/// Returns the whole name of an image. Buildah would complete a short name with any image of its
/// storage that has the same ending.
fn qualify(name: &str, default_registry: &str) -> String {
    let (host, rest) = match name.split_once('/') {
        Some(("index.docker.io", rest)) => (DOCKER_HUB, rest),
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest),
        _ => (default_registry, name),
    };
    let namespace = if host == DOCKER_HUB && !rest.contains('/') { "library/" } else { "" };

    let (tagged, digest) = rest.split_once('@').unzip();
    let tagged = tagged.unwrap_or(rest);
    let (repository, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
    match digest {
        Some(digest) => format!("{host}/{namespace}{repository}@{digest}"),
        None => format!("{host}/{namespace}{repository}:{tag}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes the names, and returns empty images.
    #[derive(Default)]
    struct Pulls(Vec<String>);

    impl Registries for Pulls {
        fn pull(&mut self, name: &str, platform: &str) -> Result<(Digest, Image), BuildFailure> {
            self.0.push(name.to_owned());
            Ok((Digest::of(name.as_bytes()), Image::empty(platform)))
        }
    }

    fn pulls(dockerfile: &str) -> Result<Vec<String>, String> {
        let request = BuildRequest { dockerfile: dockerfile.to_owned(), ..Default::default() };
        let settings = BuilderSettings {
            architecture: "amd64".to_owned(),
            cache_bytes_max: None,
            disk_reserve_bytes: 0,
            default_registry: DOCKER_HUB.to_owned(),
            registries: Vec::new(),
        };
        let mut pulls = Pulls::default();
        plan(&request, &settings, &mut pulls).map_err(|failure| failure.reason)?;
        Ok(pulls.0)
    }

    #[test]
    fn pulls_whole_names_and_only_for_needed_stages() {
        let dockerfile = "FROM unused\nFROM redis\nCOPY --from=vendor/redis:7 a a
            COPY --from=localhost:5000/tools:1@sha256:12 b b";

        let expected = [
            "docker.io/library/redis:latest",
            "docker.io/vendor/redis:7",
            "localhost:5000/tools@sha256:12",
        ];
        assert_eq!(pulls(dockerfile).unwrap(), expected);
    }

    #[test]
    fn refusal_names_the_line_and_a_remedy() {
        let doubling = format!("ENV A=x\n{}", "ENV A=$A$A\n".repeat(40));
        let nesting = format!("ENV A={}", "${A:-".repeat(100_000));

        for (text, reason) in [
            (
                "# a\n\nCOPY \\\n --form=a b c",
                "line 4: COPY has no flag --form; it has --chmod, --chown, --exclude, --from, --link, --parents",
            ),
            ("ADD git@example.org:a.git /a", "line 2: a Git repository as a source is not"),
            ("RUN --security=insecure a", "line 2: a privileged RUN is not supported; remove"),
            ("RUN --mount=type=ssh,required a", "pass a key with --mount=type=secret"),
            ("RUN --mount=type=tmpfs,target=/a,uid=1 a", "invalid option \"uid\""),
            ("COPY --from=0 a b", "move that stage above"),
            ("RUN cat <<END\ntext", "line 2: a closing line END is missing"),
            ("ENV A=\"b", "line 2: a closing \" is missing"),
            (r#"ENV A="${B:?set it}""#, "line 2: B: set it"),
            (&doubling, "line 23: the limit is 1048576 bytes"),
            (&nesting, "line 2: the limit is 32 nested"),
        ] {
            let refusal = pulls(&format!("FROM a\n{text}")).unwrap_err();

            assert!(refusal.contains(reason), "{refusal}");
        }
    }

    #[test]
    fn no_part_of_a_dockerfile_causes_a_panic() {
        let dockerfile = "# escape=\\\nARG é=${A:-\"é\"}\nFROM --platform=é a AS é
ENV é=${é##*é}${é//é/é}$1$é
ONBUILD RUN --mount=type=tmpfs,size=1kb,dst=é 1<< 'é' <<-é\né\n\té
EXPOSE 1:2-3/udp\nADD --chmod=u=rwX,g=u http://é/é?é [\"é\"]\nFROM é";

        for (end, _) in dockerfile.char_indices() {
            for (start, _) in dockerfile[..end].char_indices().rev().take(12) {
                let _ = pulls(&format!("{}{}", &dockerfile[..start], &dockerfile[end..]));
            }
        }
        pulls(dockerfile).unwrap();
    }
}
