//! The file as a whole: its variables, its name, and the services of the active profiles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mezzo_apps_model::{App, PathId, Timestamp, api};
use mezzo_proto::v1::AllowedHostPath;
use serde_json::Value;

use crate::content::Content;
use crate::context::FileContext;
use crate::data_paths::DataPaths;
use crate::deployed::Deployed;
use crate::document::Document;
use crate::label::{self, label};
use crate::loader::Loader;
use crate::local::{self, Tree};
use crate::network::ProjectNetwork;
use crate::node::YamlNode;
use crate::path_name::PathName;
use crate::report::{EXTENSION, Report};
use crate::variables::{Scope, Variables};
use crate::volume::NamedVolume;
use crate::{Messages, Routing, Translation, env_file, service, service_images};

const PROJECT_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// The inputs of a translation apart from the file.
#[derive(Clone, Default)]
pub struct Options {
    /// The absolute path of the first file's directory.
    pub directory: PathBuf,
    /// The variables of the user's shell.
    pub environment: BTreeMap<String, String>,
    /// Files that replace `.env`.
    pub env_files: Vec<PathBuf>,
    /// The active profiles; empty for those in `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The group of the user's role, or the root group.
    pub base: PathId,
    /// The group of the apps, relative to `base`; `None` for the project's name.
    pub group: Option<String>,
    pub routing: Routing,
    /// True for `mezzo dev`, whose agents run on the user's machine.
    pub is_dev: bool,
    /// The stored apps that the user can see.
    pub apps: Vec<App>,
    /// The volumes that the user can see.
    pub volumes: Vec<api::Volume>,
    /// The `--allowed-host-paths` of each agent; `None` if they are unknown.
    pub allowed_host_paths: Option<Vec<Vec<AllowedHostPath>>>,
    /// True if agents are down, so that `allowed_host_paths` may lack a path.
    pub lacks_agents: bool,
    /// The mounted paths whose local files are written into their volumes in any case.
    pub send: Vec<String>,
    /// The mounted paths whose local files are not sent.
    pub empty: Vec<String>,
    /// True to build each service that has a `build`, even if a registry has its `image`.
    pub build: bool,
    /// The [`registry_images`](Translation::registry_images) that their registries lack.
    pub missing_images: BTreeSet<String>,
    /// The services that `--pull` names; `None` without that flag.
    pub pull: Option<BTreeSet<String>>,
    pub now: Timestamp,
}

/// The parts of a file that services refer to.
pub(crate) struct ComposeProject<'a> {
    /// The prefix of the names of volumes and networks.
    pub name: String,
    pub group: PathId,
    pub options: &'a Options,
    pub deployed: Deployed<'a>,
    pub variables: Variables,
    /// The services of all profiles.
    pub all_services: &'a Value,
    /// The services of the active profiles.
    pub services: BTreeMap<String, YamlNode<'a>>,
    pub networks: BTreeMap<String, ProjectNetwork>,
    pub volumes: BTreeMap<String, NamedVolume<'a>>,
    pub secrets: BTreeMap<String, Content<'a>>,
    pub configs: BTreeMap<String, Content<'a>>,
    /// The file's own `x-mezzo.backup`.
    pub backup: &'a Value,
}

/// Returns whether a document is a Compose file, and not a definition in Marathon's notation.
pub fn is_compose(document: &Value) -> bool {
    let has_key = |key: &str| document.get(key).is_some();
    // The translation reports the common misspelling.
    !has_key("id") && ["services", "service", "include"].into_iter().any(has_key)
}

/// Merges and translates the documents of a project's Compose files, and reads the local files that
/// they name. Check the result's errors.
pub fn translate(documents: Vec<Value>, options: &Options) -> Translation {
    let report = &Report::default();
    let documents = Vec::from_iter(documents.into_iter().map(|value| Document::new(value, None)));
    let mut variables = read_variables(options, report);
    let chosen =
        chosen_name(&documents, options, Scope { variables: &variables, path: "name", report });
    let is_unnamed = chosen.is_none();
    let name = project_name(chosen, options);
    variables.insert(PROJECT_VARIABLE.to_owned(), name.clone());

    let mut loader = Loader::new(&options.directory, report);
    let context = FileContext { directory: PathName::new("."), variables: &variables };
    let Some(document) = loader.load(documents, &context) else {
        return Translation { messages: report.finish(), ..Translation::default() };
    };

    let root = YamlNode { value: &document, path: String::new(), report };
    root.refuse(&["models"], "run the model as a service");
    // The specification gives the version no meaning.
    root.get("version");

    let services = root.get("services");
    let group = group(&name, options, &root.get("name"));
    let project = ComposeProject {
        deployed: Deployed::of(&group, options),
        group,
        services: active_services(&services, options, &variables),
        all_services: services.value,
        networks: section(&root.get("networks"), |node| {
            ProjectNetwork::read(node, options.group.is_some())
        }),
        volumes: section(&root.get("volumes"), NamedVolume::read),
        secrets: section(&root.get("secrets"), Content::read),
        configs: section(&root.get("configs"), Content::read),
        backup: root.get(EXTENSION).get("backup").value,
        options,
        name,
        variables,
    };

    options.routing.check_services(&project, report);
    let translation = translate_services(&project, &services);
    let messages = Messages { services: project.services.into_keys().collect(), ..report.finish() };
    Translation { is_unnamed, messages, referenced_files: loader.into_files(), ..translation }
}

fn translate_services(project: &ComposeProject<'_>, services: &YamlNode<'_>) -> Translation {
    let mut translation = Translation { group: project.group.clone(), ..Translation::default() };
    let data = DataPaths::find(project, services, &mut translation);

    for (name, node) in services.entries() {
        let mut output = &mut Translation::default();
        let id = project.id_of(&name).unwrap_or_default();
        if id.is_root() {
            node.error("the name must consist of letters, digits, '-' or '_'");
        } else if translation.ids.insert(id.clone()) {
            output = &mut translation;
        } else {
            node.error(format!("another service also gets the id {id}; rename this service"));
        }

        // A service without a usable id is read only for its errors.
        if project.services.contains_key(&name) {
            service::translate(project, &data, &name, &id, &node, output);
        }
    }

    service_images::plan(project, &mut translation);
    translation.mark_unbuilt_images();

    if project.services.is_empty() {
        services.error("has no active service; add a service, or pass --profile");
    }
    translation
}

impl ComposeProject<'_> {
    pub fn id_of(&self, service: &str) -> Option<PathId> {
        self.group.join(&self.label_of(service)).ok().filter(|id| *id != self.group)
    }

    /// Returns the last segment of a service's id. A deployed service keeps a long name.
    pub fn label_of(&self, service: &str) -> String {
        let whole = label(service);
        let is_deployed = |id| self.options.apps.iter().any(|app| app.id == id);
        if self.group.join(&whole).is_ok_and(is_deployed) {
            return whole;
        }
        label::of_service(service, &self.group)
    }

    /// Resolves a path of the user's machine.
    pub fn local_path(&self, text: &str) -> PathBuf {
        local::resolve(text, &self.options.directory, &self.variables)
    }

    /// Returns the name of a mounted path. `docker compose config` and `$PWD` make local paths
    /// absolute, so a path within the project or within a volume's path is made relative again.
    pub fn path_name(&self, text: &str) -> PathName {
        let path = PathName::new(text);
        let with_volumes = self.deployed.volume_paths();
        let is_host_path =
            !self.options.is_dev && self.deployed.host_paths().any(|used| used == path);
        if is_host_path || with_volumes.iter().any(|top| top.contains(&path)) {
            return path;
        }

        let own = self.options.directory.parent().map(|_| PathName::new("."));
        let relative = |base: &PathName| Some(base.join(path.below(&self.absolute_path(base))?));
        with_volumes.iter().chain(&own).find_map(relative).unwrap_or(path)
    }

    pub fn absolute_path(&self, path: &PathName) -> PathName {
        PathName::new(&self.local_path(path.as_str()).to_string_lossy())
    }

    pub fn is_sent(&self, path: &PathName) -> bool {
        self.options.send.iter().any(|text| self.path_name(text) == *path)
    }

    pub fn is_emptied(&self, path: &PathName) -> bool {
        self.options.empty.iter().any(|text| self.path_name(text) == *path)
    }

    pub fn refuse_missing_file(&self, path: &PathName, origin: &YamlNode<'_>) {
        if path.looks_like_file() && !self.local_path(path.as_str()).exists() {
            origin.error(format!(
                "{path} is missing, and looks like a file; create the file or the directory"
            ));
        }
    }

    /// Lists the files of `tree` in `output`, and warns about those that look like secrets.
    pub fn record_uploads(&self, tree: &Tree, origin: &YamlNode<'_>, output: &mut Translation) {
        for (source, file) in &tree.files {
            self.warn_if_confidential(source, &file.content, origin);
            output.uploads.insert(source.clone());
        }
    }

    /// Warns if the copied file `source` looks like a secret.
    pub fn warn_if_confidential(&self, source: &Path, content: &str, origin: &YamlNode<'_>) {
        let mut secrets = self.secrets.values().filter_map(|secret| secret.file.as_ref());
        if content.contains("PRIVATE KEY-----")
            || source.ends_with(".env")
            || secrets.any(|secret| self.local_path(secret) == source)
        {
            origin.warn(format!("{} looks confidential; pass it in `secrets`", source.display()));
        }
    }
}

fn read_variables(options: &Options, report: &Report) -> Variables {
    let Options { directory, env_files, environment, .. } = options;
    let origin = YamlNode { value: &Value::Null, path: "--env-file".to_owned(), report };
    env_file::project_variables(directory, env_files, environment, &origin)
}

/// Returns the name that the user has chosen. `--group` takes the place of `--project-name`.
fn chosen_name(documents: &[Document], options: &Options, scope: Scope<'_>) -> Option<String> {
    let declared = documents.iter().rev().find_map(|document| document.value["name"].as_str());
    let candidates = [
        options.group.as_ref().map(|group| group.replace('/', "_")),
        scope.variables.get(PROJECT_VARIABLE).cloned(),
        declared.and_then(|name| scope.expand(name)),
    ];
    candidates.into_iter().flatten().find(|name| !name.is_empty())
}

/// Completes the name as Docker does.
fn project_name(chosen: Option<String>, options: &Options) -> String {
    let directory = options.directory.file_name().unwrap_or_default();
    let mut name = chosen.unwrap_or_else(|| directory.to_string_lossy().into_owned());
    name.retain(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    name.trim_start_matches(['-', '_']).to_ascii_lowercase()
}

/// A project that has the name of the user's role gets the role's group, and not `/shop/shop`.
fn group(name: &str, options: &Options, origin: &YamlNode<'_>) -> PathId {
    let path = options.group.clone().unwrap_or_else(|| project_label(name, options));
    match options.base.join(&path) {
        _ if name.is_empty() => {
            origin.error("the project needs a name; set this key, or pass --group NAME");
        }
        _ if path.parse().as_ref() == Ok(&options.base) => {}
        Ok(group) => return group,
        Err(error) => origin.error(format!("'{path}' cannot be a group: {error}")),
    }
    options.base.clone()
}

/// Returns the last segment of a project's group. A project with apps or volumes keeps a long name.
fn project_label(name: &str, options: &Options) -> String {
    let whole = label(name);
    let apps = options.apps.iter().map(|app| &app.id);
    let mut ids = apps.chain(options.volumes.iter().map(|volume| &volume.app));
    let is_deployed =
        options.base.join(&whole).is_ok_and(|group| ids.any(|id| id.is_within(&group)));
    if is_deployed || whole.parse().as_ref() == Ok(&options.base) {
        return whole;
    }
    label::of_project(name, &options.base)
}

fn active_services<'a>(
    services: &YamlNode<'a>,
    options: &Options,
    variables: &Variables,
) -> BTreeMap<String, YamlNode<'a>> {
    let mut wanted = Vec::from_iter(options.profiles.iter().map(String::as_str));
    if wanted.is_empty()
        && let Some(list) = variables.get("COMPOSE_PROFILES")
    {
        wanted.extend(list.split(',').map(str::trim).filter(|name| !name.is_empty()));
    }

    let is_active = |node: &YamlNode<'_>| {
        let profiles = node.peek("profiles").texts();
        let selects = |name: &&str| *name == "*" || profiles.iter().any(|profile| profile == name);
        profiles.is_empty() || wanted.iter().any(selects)
    };
    services.entries().into_iter().filter(|(_, node)| is_active(node)).collect()
}

fn section<'a, T>(node: &YamlNode<'a>, read: impl Fn(YamlNode<'a>) -> T) -> BTreeMap<String, T> {
    node.entries().into_iter().map(|(name, entry)| (name, read(entry))).collect()
}
