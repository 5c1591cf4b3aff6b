//! `mezzo app apply`, for Compose files and for definitions in Marathon's notation.

use std::path::PathBuf;

use mezzo_apps_compose::is_compose;
use mezzo_apps_model::api::Apply;
use mezzo_apps_model::ignored_settings;
use serde_json::Value;

use super::client::Client;
use super::compose::{self, ComposeFlags};
use super::defaults::Defaults;
use super::deploy::{self, DeployFlags};
use super::file;
use super::project::{MessageFlag, PullFlag};
use crate::output::failure::{Failure, warn};

#[derive(Debug, clap::Args)]
pub(super) struct ApplyArguments {
    /// Compose file, or definitions in JSON or YAML, such as an export of Marathon's /v2/groups; -
    /// for stdin. May be repeated; Compose files are merged [default: $COMPOSE_FILE, or
    /// compose.yaml and compose.override.yaml]
    #[arg(short, long)]
    file: Vec<PathBuf>,
    #[command(flatten)]
    message: MessageFlag,
    #[command(flatten)]
    pull: PullFlag,
    /// Reaction to the failure of an app.
    #[arg(long, value_name = "ACTION", default_value = "rollback")]
    on_failure: OnFailure,
    #[command(flatten)]
    deploy: DeployFlags,
    #[command(flatten)]
    compose: ComposeFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum OnFailure {
    /// Return the release as a whole, unless the app has `onFailure: pause`.
    Rollback,
    /// Keep all apps as they are.
    Pause,
}

pub(super) async fn run(client: &Client, arguments: ApplyArguments) -> Result<(), Failure> {
    let ApplyArguments {
        file,
        message: MessageFlag { message },
        pull,
        on_failure,
        deploy,
        mut compose,
    } = arguments;
    let pause_on_failure = on_failure == OnFailure::Pause;
    let request = Apply { message, pull: pull.names(), pause_on_failure, ..Apply::default() };

    let is_default = file.is_empty();
    let paths = if is_default { compose::default_files(&mut compose)? } else { file };
    let mut documents = file::read(&paths)?;

    // An override file can lack `services`.
    if is_default || documents.iter().any(is_compose) {
        if documents.iter().any(|document| document.get("id").is_some()) {
            return Err(Failure::new("a Compose file cannot be combined with definitions of apps")
                .hint("apply the definitions with a separate command"));
        }
        return compose::apply(client, &paths, documents, request, &compose, &deploy).await;
    }

    if compose != ComposeFlags::default() {
        return Err(Failure::new(
            "--group, --profile, --env-file, --route, --route-rm, --build, --prune, --no-start, \
             --send and --empty need a Compose file, which has the key `services`",
        ));
    }

    let document = if documents.len() == 1 { documents.remove(0) } else { Value::Array(documents) };
    for detail in ignored_settings(&document) {
        warn(&detail.to_string());
    }

    let definition = Defaults::of(&client.global).complete(document);
    deploy::apply(client, Apply { definition, ..request }, &deploy).await
}
