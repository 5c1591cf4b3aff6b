//! `mezzo app rebalance`.

use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{PREFIX, Rebalance};

use super::client::Client;
use super::deploy::WaitFlags;
use super::{progress, show};
use crate::output::failure::{Failure, note};

pub(super) async fn run(client: &Client, id: &PathId, flags: &WaitFlags) -> Result<(), Failure> {
    let started: Rebalance =
        client.call(Method::POST, &format!("{PREFIX}/rebalance{id}"), None).await?;
    show::print(client, &started, &format!("{id}: spread the instances, one at a time\n"))?;
    flags.run(follow(client, id)).await
}

async fn follow(client: &Client, id: &PathId) -> Result<(), Failure> {
    let mut printed = String::new();
    let problem = progress::watch(client, async |client| {
        let Some(rebalance) = client.status(id).await?.rebalance else {
            return Ok(Some(Some("the app has changed".to_owned())));
        };

        if rebalance.summary != printed {
            note(&rebalance.summary);
            printed = rebalance.summary;
        }
        Ok((!rebalance.active).then_some(rebalance.problem))
    });

    match problem.await? {
        None => Ok(()),
        Some(problem) => Err(Failure::new(format!("{id} is not fully rebalanced: {problem}"))
            .hint(format!("see `mezzo app show {id}` and `mezzo agents`"))),
    }
}
