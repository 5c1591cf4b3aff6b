//! Turns a command line into an app, for the tests of the flags.

use clap::Parser as _;
use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::{App, AppDefinition, Parser, Settings};

use super::{BackupFlags, Draft, NetworkFlags, ServiceFlags, SpecificFlags, TaskFlags};

#[derive(clap::Parser)]
struct Flags {
    #[command(flatten)]
    task: TaskFlags,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    backup: BackupFlags,
}

/// Returns the app that the flags produce where the cluster network is on, or `None` if they
/// are refused.
pub(super) fn define(old: Option<App>, line: &str) -> Option<App> {
    let flags = Flags::parse_from(["app"].into_iter().chain(line.split(' ')));
    let (mut draft, mode) = match &old {
        Some(old) => (Draft::update(old.clone()), ApplyMode::Update),
        None => (Draft::new(AppDefinition::new("/a/b".parse().unwrap())), ApplyMode::Create),
    };

    flags.task.write(&mut draft).ok()?;
    flags.network.write(&mut draft);
    draft.defaults_to_cluster = draft.prefers_cluster_network();
    flags.service.write(&mut draft).ok()?;
    flags.backup.write(&mut draft).ok()?;
    flags.network.check_update(&draft).ok()?;

    let settings = Settings::default();
    let parser = Parser::new(&settings, &old).with_defaults(DefaultSet::Mezzo);
    parser.apply(draft.into_json(), mode).ok()?.apps.pop()
}
