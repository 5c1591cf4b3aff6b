//! Tests `kill -9` and power loss at every step of pulling and removing an image.
//!
//! Each test runs again as a child process, which kills itself at the n-th message that the crate
//! logs.

use std::env;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{self, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use mezzo_agent_images::{Images, KeepError};
use rustix::process::{Signal, getpid, kill_process};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::support::built::{holder, keep, kept, name, request_as};
use crate::support::image::TestImage;
use crate::support::mount::Mount;
use crate::support::registry::Registry;
use crate::support::{Agent, Random, assert_fails, config, request};

/// Environment variable that gives the child the step at which to die, the store directory and the
/// image reference, one per line.
const CHILD: &str = "MEZZO_TEST_CRASH";

/// A `tracing` subscriber that counts down on each log message, and kills the process at the first
/// message after the count has reached zero.
struct Killer(AtomicUsize);

impl Subscriber for Killer {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        target.starts_with("mezzo_agent_images") || target == module_path!()
    }

    fn event(&self, _: &Event<'_>) {
        if self.0.fetch_sub(1, Ordering::SeqCst) == 0 {
            kill_process(getpid(), Signal::KILL).unwrap();
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// In the child process that a crash test starts: pulls an image, protects it with `Images::hold`,
/// releases and removes it, and exits. In the test's own process, returns immediately.
async fn act_as_child() {
    let Ok(arguments) = env::var(CHILD) else { return };
    let [step, directory, reference] = Vec::from_iter(arguments.lines())[..] else { panic!() };
    tracing::subscriber::set_global_default(Killer(step.parse::<usize>().unwrap().into())).unwrap();
    let images = Images::new(config(Path::new(directory)));
    let image = images.pull(request(reference)).await.unwrap();
    images.hold("container", &[image]).unwrap();
    tracing::info!("holding the image");
    images.release("container");
    images.prune(&[]).unwrap();
    process::exit(0);
}

/// Runs `act_as_child` in a child process repeatedly, and kills the child one log message later
/// each time. After each kill, calls `after_kill` and checks the store. Returns the number of runs
/// after which the image was still protected by the child's call of `Images::hold`.
async fn crash_at_every_step(directory: &Path, after_kill: impl Fn()) -> usize {
    let registry = Registry::start();
    let contents = [1, 2].map(|seed| Random(seed).bytes(100_000));
    let files = [("a", &contents[0][..]), ("b", &contents[1][..])];
    let reference = registry.push("app", &TestImage::of_files(&files));

    let mut complete_images = 0;
    let mut leases = 0;
    for step in 0.. {
        let store = directory.join(step.to_string());
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", "--nocapture", std::thread::current().name().unwrap()]);
        child.env(CHILD, format!("{step}\n{}\n{reference}", store.display()));
        let status = child.stdout(Stdio::null()).status().unwrap();
        if status.success() {
            assert!(
                step > 10 && complete_images > 0,
                "{complete_images} of {step} steps left an image"
            );
            break;
        }
        assert_eq!(status.signal(), Some(Signal::KILL.as_raw()));
        after_kill();

        let agent = Agent::with_config(|config| config.directory = store);
        leases += agent.images.recover(&["container".to_owned()].into()).unwrap().len();
        let images = agent.image_names().len();
        assert_eq!(agent.list_store_dir("layers").len(), images * files.len(), "step {step}");
        complete_images += images;

        let image = agent.pull(&reference).await.unwrap();
        for (path, content) in files {
            assert!(agent.read(&image, path) == content, "step {step} damaged {path}");
        }
        drop(image);

        agent.images.release("container");
        agent.images.prune(&[]).unwrap();
        agent.assert_empty();
        let store = agent.config.directory.clone();
        drop(agent);
        std::fs::remove_dir_all(store).unwrap();
    }
    leases
}

#[tokio::test]
async fn kill_at_any_step_leaves_no_partial_layer_and_keeps_the_lease() {
    act_as_child().await;
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(crash_at_every_step(directory.path(), || ()).await, 1);
}

/// Bug 1 in `main.rs`: a layer must not have empty files after a power loss.
#[tokio::test]
async fn power_loss_at_any_step_leaves_no_empty_files() {
    act_as_child().await;
    let disk = Mount::ext4(64);
    crash_at_every_step(&disk.path(), || disk.lose_power()).await;
}

#[tokio::test]
async fn power_loss_and_a_full_disk_leave_a_kept_image_intact() {
    let disk = Mount::ext4(32);
    let mut agent = Agent::with_config(|config| config.directory = disk.path().join("store"));
    let content = Random(1).bytes(1 << 20);
    let image = keep(&agent, "shop", &TestImage::of_files(&[("app", &content)])).await.unwrap();

    disk.lose_power();
    agent.config.disk_reserve_bytes = 16 << 20;
    agent.restart();

    // The image would fit, but only into the reserve.
    let large = TestImage::of_files(&[("app", &vec![0; 12 << 20])]);
    assert_fails(keep(&agent, "shop", &large).await, "not enough disk space");
    let holder = holder("shop", &large);
    let copied = kept(&agent).copy(name("shop", &large).parse().unwrap(), &[holder.host()]).await;
    assert!(matches!(copied, Err(KeepError::DiskFull { .. })), "{copied:?}");
    assert_eq!(holder.count_gets(&large.layer_digest(0)), 0);
    assert_eq!(agent.list_store_dir("kept/blobs").len(), 3);

    let pulled = agent.send(request_as("shop", &image.name().to_string(), &[])).await.unwrap();
    assert!(agent.read(&pulled, "app") == content);
    assert_eq!(kept(&agent).list().unwrap(), [image]);

    // Without the reserve, the image fits as soon as an idle build cache has gone.
    drop(pulled);
    let cache = disk.path().join("cache");
    std::fs::write(&cache, vec![1; 14 << 20]).unwrap();
    agent.config.space_source = Some(std::sync::Arc::new(BuildCache(cache)));
    agent.config.disk_reserve_bytes = 0;
    agent.restart();

    keep(&agent, "shop", &large).await.unwrap();
    assert!(!disk.path().join("cache").exists());
}

/// A file that stands for an idle build cache.
#[derive(Debug)]
struct BuildCache(std::path::PathBuf);

impl mezzo_agent_images::SpaceSource for BuildCache {
    fn delete_build_cache(&self, _: std::time::Duration) -> bool {
        std::fs::remove_file(&self.0).is_ok()
    }

    fn report_lack_of_room(&self, _: mezzo_agent_images::StoreUsage) -> String {
        String::new()
    }
}
