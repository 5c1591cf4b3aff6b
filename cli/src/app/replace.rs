//! `mezzo app replace`.

use mezzo_apps_model::api::{PREFIX, Replace};

use super::client::Client;
use super::defaults::RelativeId;
use super::deploy::{self, DeployFlags};
use super::{progress, show};
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct ReplaceArguments {
    /// App and index of the instance, such as db.0. `mezzo app volumes ls` lists the indexes.
    #[arg(value_name = "APP.INDEX", value_parser = instance_name)]
    instance: (RelativeId, u32),

    #[command(flatten)]
    flags: DeployFlags,
}

fn instance_name(text: &str) -> Result<(RelativeId, u32), String> {
    const RULE: &str = "must end with the index of an instance, as in db.0";
    let (app, index) = text.rsplit_once('.').ok_or(RULE)?;
    let index = index.parse().map_err(|_| RULE)?;
    let app = app.parse::<RelativeId>().map_err(|error| error.to_string())?;
    Ok((app, index))
}

pub(super) async fn run(client: &Client, arguments: ReplaceArguments) -> Result<(), Failure> {
    let ReplaceArguments { instance: (app, index), flags } = arguments;
    let id = app.find(client).await?;

    let path = format!("{PREFIX}/replace{id}?force={}", flags.force);
    let plan = client.submit(&path, Replace { index, dry_run: flags.dry_run }).await?;
    show::print(client, &plan, &deploy::plan_text(client, &plan, &flags))?;
    deploy::finish(&flags, progress::instance(client, &id, index)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_name_ends_with_an_index() {
        assert_eq!(instance_name("/shop/db.v2.10").unwrap().1, 10);
        for text in ["db", "db.", "db.v2", "db.-1"] {
            assert!(instance_name(text).is_err(), "{text}");
        }
    }
}
