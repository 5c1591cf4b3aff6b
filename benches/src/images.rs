//! `images`: the start of tasks in an image, and pulls, compared with tasks without an image and
//! with Podman.
//!
//! - `podman`: Podman with its own storage.
//! - `layers`: a large image of real files.
//!
//! The registry is on loopback, and Podman starts with an empty store and `runc`.
//!
//! - `start-overhead`: tasks with and without a cached image take turns, and run the same static
//!   program. Most of the difference is mounts: the overlay, and those below `/dev`, `/sys` and
//!   `/etc`.
//! - `run-podman`: until `true` has ended in a cached image, against `podman run --rm --network
//!   host`.
//! - `command-podman`: the whole command `mezzo run --image`, without TLS, against Podman with
//!   `crun`.
//! - `pull-podman`: pulls, unpacks and syncs 300 MB of files in 20 gzip layers.
//! - `pulls-of-crowd`: the downloads of the manifest when 1,000 tasks need a missing image.

mod layers;
mod podman;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_sdk::{Agent, Image, is_terminal};
use mezzo_tests_harness::{Cluster, Options, Registry};

pub use self::layers::run as run_command;
use self::podman::Podman;
use crate::conditions::Conditions;
use crate::launch::{Driver, Sizes};
use crate::result::{Baseline, Goal, Measurement, median};

/// Measures task starts and image pulls, with an image registry on loopback.
///
/// # Errors
/// The registry or the cluster cannot be started, or a task or a pull fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let resources = "cpus:4000;mem:4000000;disk:4000000".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })?;
    let registry = Registry::start()?;
    let podman = Podman::new()?;

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = runtime.context("cannot start the async runtime")?.block_on(async {
        let image = registry.push_busybox("busybox", "", &[])?;
        let mut driver = Driver::connect(cluster.address()).await?;
        report(concurrent_pulls(&mut driver, &registry, &image, sizes).await?);
        for measurement in starts(&mut driver, &podman, &image, sizes).await? {
            report(measurement);
        }
        driver.teardown().await?;
        report(commands(&cluster, &podman, &image, sizes)?);
        report(
            pulls(&Agent::connect(cluster.agent_address()).await?, &registry, &podman, sizes)
                .await?,
        );
        anyhow::Ok(())
    });
    result.with_context(|| format!("logs: {}\nbench `images` failed", cluster.logs()))
}

/// Launches many tasks at once, all with the same image that the agent has not cached, and counts
/// the pulls.
async fn concurrent_pulls(
    driver: &mut Driver,
    registry: &Registry,
    image: &str,
    sizes: &Sizes,
) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let (manifests, blobs) = registry.downloads();

    let tasks = Vec::from_iter(
        (0..sizes.concurrent_tasks).map(|_| driver.task(&["true"]).image(Image::named(image))),
    );
    let seconds = driver.run_tasks(tasks.into()).await?.as_secs_f64();
    let manifests = registry.downloads().0 - manifests;
    let blobs = registry.downloads().1 - blobs;

    Ok(Measurement {
        name: "images/pulls-of-crowd",
        value: manifests as f64,
        unit: "pulls",
        goal: Some(Goal::AtMost(1.0)),
        baseline: None,
        conditions,
        note: format!(
            "manifest downloads when {} tasks need the same uncached image; {blobs} blobs (layers and image \
             configuration) were downloaded in total; all tasks finished after {seconds:.1} s",
            sizes.concurrent_tasks
        ),
    })
}

/// Makes two comparisons: the start time of tasks with and without a cached image, and the total
/// time to run a container with Mezzo and with Podman.
async fn starts(
    driver: &mut Driver,
    podman: &Podman,
    image: &str,
    sizes: &Sizes,
) -> Result<[Measurement; 2]> {
    let conditions = Conditions::now()?;

    // Both tasks run the same static program.
    let mut run = async |image: Option<&str>| {
        let mut task = driver.task(&["/bin/busybox", "true"]);
        if let Some(name) = image {
            task = task.image(Image::named(name));
        }

        let begin = Instant::now();
        let (_, started) = driver.start(&task).await?;
        driver.wait_for_update(task.id(), is_terminal).await?;
        let ended = begin.elapsed();
        // Pause, so that the removal of this container does not slow down the next start.
        tokio::time::sleep(CLEANUP_PAUSE).await;
        anyhow::Ok([started, ended].map(|time| time.as_secs_f64() * 1e3))
    };

    let mut without_image = Vec::new();
    let mut in_image = Vec::new();
    for _ in 0..sizes.rounds {
        without_image.push(run(None).await?[0]);
        in_image.push(run(Some(image)).await?[0]);
    }

    podman.pull(image)?;
    let mut mezzo_ms = Vec::new();
    let mut podman_ms = Vec::new();
    for _ in 0..sizes.crun {
        mezzo_ms.push(run(Some(image)).await?[1]);
        podman_ms.push(podman.run(image)?.as_secs_f64() * 1e3);
    }

    let without_image = median(&without_image);
    let in_image = median(&in_image);
    Ok([
        Measurement {
            name: "images/start-overhead",
            value: in_image - without_image,
            unit: "ms",
            goal: Some(Goal::AtMost(1.0)),
            baseline: None,
            conditions: conditions.clone(),
            note: format!(
                "time that a cached image adds between ACCEPT and TASK_RUNNING; medians of {} tasks of each kind, \
                 run alternately: {in_image:.2} ms with the image, {without_image:.2} ms without",
                sizes.rounds
            ),
        },
        Measurement {
            name: "images/run-podman",
            value: median(&mezzo_ms),
            unit: "ms",
            goal: None,
            baseline: Some(Baseline::paired(&mezzo_ms, &podman_ms)),
            conditions,
            note: format!(
                "from ACCEPT to TASK_FINISHED of `true` in a cached image, median of {} tasks; baseline: `podman run \
                 --rm --network host` with runc",
                sizes.crun
            ),
        },
    ])
}

/// Times the whole commands `mezzo run` and `podman run`. Both sides must have the image.
fn commands(cluster: &Cluster, podman: &Podman, image: &str, sizes: &Sizes) -> Result<Measurement> {
    let conditions = Conditions::now()?;
    let mut mezzo_ms = Vec::new();
    let mut podman_ms = Vec::new();
    for _ in 0..sizes.crun {
        let begin = Instant::now();
        let output = cluster.mezzo(&["run", "--image", image, "--", "true"])?;
        mezzo_ms.push(begin.elapsed().as_secs_f64() * 1e3);
        ensure!(output.status.success(), "`mezzo run` failed: {output:?}");

        std::thread::sleep(CLEANUP_PAUSE);
        podman_ms.push(podman.run_with_crun(image)?.as_secs_f64() * 1e3);
        std::thread::sleep(CLEANUP_PAUSE);
    }

    Ok(Measurement {
        name: "images/command-podman",
        value: median(&mezzo_ms),
        unit: "ms",
        goal: None,
        baseline: Some(Baseline::paired(&mezzo_ms, &podman_ms)),
        conditions,
        note: format!(
            "run time of `mezzo run` for `true` in a cached image, median of {} commands; \
             baseline: `podman run --rm --network host` with crun",
            sizes.crun
        ),
    })
}

const CLEANUP_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);

/// Measures how long the agent and Podman take to pull a large image. Each round removes their
/// cached images first.
async fn pulls(
    agent: &Agent,
    registry: &Registry,
    podman: &Podman,
    sizes: &Sizes,
) -> Result<Measurement> {
    let (megabytes, rounds) = if sizes.quick { (40, 1) } else { (300, 5) };
    let image = layers::push(registry, megabytes, LAYERS)?;
    let conditions = Conditions::now()?;

    let mut mezzo_seconds = Vec::new();
    let mut podman_seconds = Vec::new();
    for _ in 0..rounds {
        agent.remove_unused_images(Vec::new()).await?;
        podman.remove_images()?;
        ensure!(agent.images().await?.is_empty(), "the agent still has images");

        // Flush the disk first, so that the pull does not wait for earlier writes.
        nix::unistd::sync();
        let begin = Instant::now();
        agent.pull_image(&image, |_| {}).await?;
        mezzo_seconds.push(begin.elapsed().as_secs_f64());
        podman_seconds.push(podman.pull(&image)?.as_secs_f64());
    }

    let baseline = Baseline::paired(&mezzo_seconds, &podman_seconds);
    Ok(Measurement {
        name: "images/pull-podman",
        value: median(&mezzo_seconds),
        unit: "s",
        goal: Some(Goal::AtMost(baseline.value)),
        baseline: Some(baseline),
        conditions,
        note: format!(
            "pull, unpack and sync {megabytes} MB of files from /usr in {LAYERS} gzip layers, median of {rounds} \
             rounds; baseline: `podman pull`"
        ),
    })
}

const LAYERS: u64 = 20;
