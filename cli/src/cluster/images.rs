//! `mezzo images`: builds images, and lists, pulls and removes the images of agents.

use mezzo_apps_model::Timestamp;
use mezzo_builds::BuiltImage;
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::agent::StoredImage;
use mezzo_sdk::{Agent, OperatorError};
use serde::Serialize;

use crate::app::{self, BuildArguments, BuiltImageRow};
use crate::arguments::Global;
use crate::client::agent_calls::Agents;
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Format, Row, quantity};
use crate::task::usage::amount::bytes;

/// Length of `sha256:` and twelve digits, which is how Docker abbreviates digests.
const SHORT_DIGEST_LEN: usize = 19;

#[derive(Debug, clap::Args)]
pub(crate) struct ImagesArguments {
    /// Use only this agent, given by its name, address or id [default: all connected agents]
    #[arg(long, global = true)]
    agent: Option<String>,

    #[command(subcommand)]
    command: Option<ImagesCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum ImagesCommand {
    /// List the images that the cluster has built, and the images that agents have unpacked (the
    /// default).
    #[command(alias = "list")]
    Ls {
        /// List only the built images. JSON has them only with this flag.
        #[arg(long)]
        built: bool,
    },
    /// Build an image in the cluster from a Dockerfile and local files.
    Build(Box<BuildArguments>),
    /// Download the current version of an image, so that tasks start without waiting for it.
    Pull { image: String },
    /// Remove an image that no task uses.
    #[command(alias = "remove")]
    Rm {
        /// Name of the image. The digest of a built image may be abbreviated as in `ls`; with
        /// --agent, only that agent's unpacked files are removed.
        image: String,
        /// Remove a built image even if a rollback needs it.
        #[arg(long)]
        force: bool,
    },
    /// Remove all images and cached files that no task uses.
    Prune {
        /// Image to keep; may be repeated.
        #[arg(long, value_name = "IMAGE")]
        except: Vec<String>,
    },
}

pub(crate) async fn images(global: &Global, arguments: ImagesArguments) -> Result<(), Failure> {
    let agents = Agents { global, agent_filter: arguments.agent.as_deref() };
    match arguments.command.unwrap_or(ImagesCommand::Ls { built: false }) {
        ImagesCommand::Ls { built: false } => list(&agents).await,
        ImagesCommand::Ls { built: true } if agents.agent_filter.is_some() => {
            Err(Failure::new("--built lists the whole cluster's images, and does not take --agent"))
        }
        ImagesCommand::Ls { built: true } => {
            output::print(global.output, &app::list_built_images(global).await?.unwrap_or_default())
        }
        ImagesCommand::Build(build) => app::build_image(global, *build, arguments.agent).await,
        ImagesCommand::Pull { image } => {
            let pull = async |agent: Agent, _: &AgentInfo, name: &str| {
                let digest =
                    agent.pull_image(&image, |state| note(&format!("{name}: {state}"))).await?;
                note(&format!("{name}: pulled {image} with digest {digest}"));
                Ok(())
            };
            agents.for_each_agent(pull).await?.check()
        }
        ImagesCommand::Rm { image, force }
            if image.starts_with(BuiltImage::SCHEME) && agents.agent_filter.is_none() =>
        {
            app::remove_built_image(global, &image, force).await
        }
        ImagesCommand::Rm { image, .. } => remove(&agents, &image).await,
        ImagesCommand::Prune { except } => {
            let prune = async |agent: Agent, _: &AgentInfo, name: &str| {
                let pruned = agent.remove_unused_images(except.clone()).await?;
                let noun = if pruned.images == 1 { "image" } else { "images" };
                note(&format!(
                    "{name}: removed {} {noun}, freed {}",
                    pruned.images,
                    bytes(pruned.bytes)
                ));
                Ok(())
            };
            agents.for_each_agent(prune).await?.check()
        }
    }
}

/// Prints the built images, and then the unpacked images if the user may list those.
async fn list(agents: &Agents<'_>) -> Result<(), Failure> {
    let format = agents.global.output;
    let built = built_rows(agents).await;
    if let Some(rows) = built.as_ref().filter(|rows| !rows.is_empty()) {
        output::print(format, rows)?;
    }

    let fetch_rows = async |agent: Agent, info: &AgentInfo, name: &str| {
        let images = match agent.images().await {
            // A developer sees only the built images.
            Err(OperatorError::Refused { code: 403, .. }) if built.is_some() => return Ok(None),
            answer => answer?,
        };
        Ok(Some(Vec::from_iter(images.into_iter().map(|image| ImageRow::new(image, info, name)))))
    };
    let mut outcomes = agents.for_each_agent(fetch_rows).await?;
    let is_allowed = outcomes.results.iter().any(Option::is_some);
    let is_denied = !is_allowed && !outcomes.results.is_empty();
    let mut rows = Vec::from_iter(outcomes.results.drain(..).flatten().flatten());
    rows.sort_by(|a, b| (&a.name, &a.agent).cmp(&(&b.name, &b.agent)));

    match built {
        Some(built) if !built.is_empty() && rows.is_empty() => {}
        Some(built) if !built.is_empty() => {
            output::print_text(&format!("\n{}", output::table(&rows)))?;
        }
        Some(built) if !is_allowed => output::print(format, &built)?,
        _ => output::print(format, &rows)?,
    }

    // An agent that has failed would have denied the request too, so the list is complete.
    if is_denied { Ok(()) } else { outcomes.check() }
}

/// Returns the built images if the listing has a place for them, and the scheduler answers.
async fn built_rows(agents: &Agents<'_>) -> Option<Vec<BuiltImageRow>> {
    if agents.agent_filter.is_some() || agents.global.output == Format::Json {
        return None;
    }
    app::list_built_images(agents.global).await.unwrap_or_else(|failure| {
        warn(&format!("could not list the built images: {}", failure.without_hint()));
        None
    })
}

async fn remove(agents: &Agents<'_>, image: &str) -> Result<(), Failure> {
    let remove =
        async |agent: Agent, _: &AgentInfo, name: &str| match agent.remove_image(image).await {
            Ok(()) => {
                note(&format!("{name}: removed {image}"));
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
    #[serde(skip)]
    machine: String,
    size_bytes: u64,
    last_used_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    last_used: u64,
    in_use: bool,
}

impl ImageRow {
    fn new(image: StoredImage, agent: &AgentInfo, machine: &str) -> Self {
        let StoredImage { name, digest, size_bytes, last_used_unix_secs, in_use } = image;
        ImageRow {
            name,
            digest,
            agent: agent.hostname.clone(),
            machine: machine.to_owned(),
            size_bytes,
            last_used_at: output::json::time(last_used_unix_secs as f64),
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
        let name = app::abbreviate_images(&self.name);
        vec![name, digest, self.machine.clone(), bytes(self.size_bytes), last_used]
    }
}

pub(crate) fn short_digest(digest: &str) -> &str {
    digest.get(..SHORT_DIGEST_LEN).unwrap_or(digest)
}
