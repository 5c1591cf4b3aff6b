//! `mezzo images`: lists, pulls and removes the images of agents.

use mezzo_sdk::Agent;
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::agent::StoredImage;
use serde::Serialize;

use crate::arguments::Global;
use crate::client::agent_calls::Agents;
use crate::output::failure::{Failure, note};
use crate::output::{self, Row, quantity};
use crate::task::usage::amount::bytes;

/// Length of `sha256:` and twelve digits, which is how Docker abbreviates digests.
const SHORT_DIGEST_LEN: usize = 19;

#[derive(Debug, clap::Args)]
pub(crate) struct ImagesArguments {
    /// Use only this agent, given by its host or its id [default: all connected agents]
    #[arg(long, global = true)]
    agent: Option<String>,

    #[command(subcommand)]
    command: Option<ImagesCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum ImagesCommand {
    /// List the images that agents have (the default).
    #[command(alias = "list")]
    Ls,
    /// Download the current version of an image, so that tasks start without waiting for it.
    Pull { image: String },
    /// Remove an image that no task uses.
    #[command(alias = "remove")]
    Rm { image: String },
    /// Remove all images and cached files that no task uses.
    Prune {
        /// Image to keep; may be repeated.
        #[arg(long, value_name = "IMAGE")]
        except: Vec<String>,
    },
}

pub(crate) async fn images(global: &Global, arguments: ImagesArguments) -> Result<(), Failure> {
    let agents = Agents { global, agent_filter: arguments.agent.as_deref() };
    match arguments.command.unwrap_or(ImagesCommand::Ls) {
        ImagesCommand::Ls => list(&agents).await,
        ImagesCommand::Pull { image } => {
            let pull = async |agent: Agent, AgentInfo { hostname: host, .. }: &AgentInfo| {
                let digest =
                    agent.pull_image(&image, |state| note(&format!("{host}: {state}"))).await?;
                note(&format!("{host}: pulled {image} with digest {digest}"));
                Ok(())
            };
            agents.for_each_agent(pull).await?.check()
        }
        ImagesCommand::Rm { image } => remove(&agents, &image).await,
        ImagesCommand::Prune { except } => {
            let prune = async |agent: Agent, AgentInfo { hostname: host, .. }: &AgentInfo| {
                let pruned = agent.remove_unused_images(except.clone()).await?;
                let noun = if pruned.images == 1 { "image" } else { "images" };
                note(&format!(
                    "{host}: removed {} {noun}, freed {}",
                    pruned.images,
                    bytes(pruned.bytes)
                ));
                Ok(())
            };
            agents.for_each_agent(prune).await?.check()
        }
    }
}

async fn list(agents: &Agents<'_>) -> Result<(), Failure> {
    let fetch_rows = async |agent: Agent, AgentInfo { hostname: host, .. }: &AgentInfo| {
        Ok(Vec::from_iter(
            agent.images().await?.into_iter().map(|image| ImageRow::new(image, host)),
        ))
    };
    let mut outcomes = agents.for_each_agent(fetch_rows).await?;
    let mut rows = Vec::from_iter(outcomes.results.drain(..).flatten());
    rows.sort_by(|a, b| (&a.name, &a.agent).cmp(&(&b.name, &b.agent)));
    output::print(agents.global.output, &rows)?;
    outcomes.check()
}

async fn remove(agents: &Agents<'_>, image: &str) -> Result<(), Failure> {
    let remove = async |agent: Agent, AgentInfo { hostname: host, .. }: &AgentInfo| match agent
        .remove_image(image)
        .await
    {
        Ok(()) => {
            note(&format!("{host}: removed {image}"));
            Ok(true)
        }
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    };

    let outcomes = agents.for_each_agent(remove).await?;
    outcomes.check()?;
    if !outcomes.results.contains(&true) {
        return Err(Failure::new(format!("no agent has the image {image:?}"))
            .hint("`mezzo images` lists the stored images"));
    }
    Ok(())
}

/// The JSON form of an image on one agent.
#[derive(Debug, Serialize)]
struct ImageRow {
    name: String,
    digest: String,
    agent: String,
    size_bytes: u64,
    /// Time of the last use, in seconds since 1970.
    last_used: u64,
    in_use: bool,
}

impl ImageRow {
    fn new(image: StoredImage, host: &str) -> Self {
        let StoredImage { name, digest, size_bytes, last_used_unix_secs, in_use } = image;
        ImageRow {
            name,
            digest,
            agent: host.to_owned(),
            size_bytes,
            last_used: last_used_unix_secs,
            in_use,
        }
    }
}

impl Row for ImageRow {
    const HEADINGS: &'static [&'static str] = &["IMAGE", "DIGEST", "AGENT", "SIZE", "LAST USED"];

    fn cells(&self) -> Vec<String> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let last_used = if self.in_use {
            "in use".to_owned()
        } else {
            format!("{} ago", quantity::age(now.saturating_sub(self.last_used) as f64))
        };
        let digest = short_digest(&self.digest).to_owned();
        vec![self.name.clone(), digest, self.agent.clone(), bytes(self.size_bytes), last_used]
    }
}

pub(crate) fn short_digest(digest: &str) -> &str {
    digest.get(..SHORT_DIGEST_LEN).unwrap_or(digest)
}
