//! Registries that stall, send wrong content, redirect or disappear. Long pulls must be resumable
//! and cancellable (bug 7 in `main.rs`).

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mezzo_agent_images::{Progress, PullRequest};
use tokio::sync::watch;

use crate::support::http::{Delivery, Response};
use crate::support::image::{TestImage, digest};
use crate::support::registry::Registry;
use crate::support::{Agent, Random, assert_fails, request, wait_until};

/// A registry with an image of one layer, which contains the file `data`.
struct RegistryFixture {
    registry: Registry,
    image: TestImage,
    reference: String,
    data: Vec<u8>,
}

impl RegistryFixture {
    fn new() -> RegistryFixture {
        let registry = Registry::start();
        let data = Random(1).bytes(100_000);
        let image = TestImage::of_files(&[("data", &data)]);
        RegistryFixture { reference: registry.push("app", &image), registry, image, data }
    }

    /// Changes the responses for the layer. `change` also receives the number of earlier responses.
    fn filter_layer_responses(
        &self,
        change: impl Fn(usize, Response) -> Response + Send + Sync + 'static,
    ) {
        let layer = self.image.layer_digest(0);
        let count = AtomicUsize::new(0);
        self.registry.filter(move |request, response| {
            if request.is_get_of(&layer) {
                change(count.fetch_add(1, Ordering::SeqCst), response)
            } else {
                response
            }
        });
    }

    fn requested_ranges(&self) -> Vec<String> {
        let requests = self.registry.requests();
        requests.iter().filter_map(|request| request.header("range")).map(str::to_owned).collect()
    }

    async fn assert_pulls(&self, agent: &Agent) {
        let image = agent.pull(&self.reference).await.unwrap();
        assert!(agent.read(&image, "data") == self.data);
        assert_eq!(agent.list_store_dir("blobs"), [""; 0]);
    }

    /// Starts a pull, and cancels it after 30,000 bytes of the layer.
    async fn abandon_pull(&self, agent: &Agent) {
        self.filter_layer_responses(|_, response| response.deliver(Delivery::Stall(30_000)));
        let (sender, mut progress) = watch::channel(Progress::default());
        tokio::select! {
            result = agent.send(PullRequest {
                progress: Some(sender),
                ..request(&self.reference)
            }) => {
                panic!("{result:?}");
            }
            _ = progress.wait_for(|progress| progress.downloaded_bytes == 30_000) => {}
        }

        wait_until(|| self.registry.connections() == 0).await;
        let length = || fs::metadata(partial_blob(agent)).unwrap().len();
        wait_until(|| length() == 30_000).await;
        self.registry.clear_filter();
    }
}

/// A real restart would end the pull's tasks. Here they can keep the old store open for a moment.
async fn restart_after_abandoned_pull(agent: &mut Agent) {
    agent.restart();
    wait_until(|| agent.images.list().is_ok()).await;
}

fn partial_blob(agent: &Agent) -> PathBuf {
    agent.config.directory.join("blobs").join(&agent.list_store_dir("blobs")[0])
}

#[tokio::test]
async fn cancelled_pull_stops_and_resumes_after_a_restart() {
    let mut agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.abandon_pull(&agent).await;
    restart_after_abandoned_pull(&mut agent).await;
    fixture.assert_pulls(&agent).await;
    assert_eq!(fixture.requested_ranges(), ["bytes=30000-"]);
}

#[tokio::test]
async fn damaged_partial_download_starts_again() {
    let mut agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.abandon_pull(&agent).await;
    fs::write(partial_blob(&agent), [0; 30_000]).unwrap();
    restart_after_abandoned_pull(&mut agent).await;
    fixture.assert_pulls(&agent).await;
}

#[tokio::test]
async fn download_starts_again_if_the_registry_cannot_resume() {
    for status in [200, 206, 416] {
        let agent = Agent::new();
        let fixture = RegistryFixture::new();
        fixture.abandon_pull(&agent).await;
        let blob = fixture.image.blobs[&fixture.image.layer_digest(0)].clone();
        fixture.filter_layer_responses(move |count, response| match count {
            0 => Response::new(status, &blob[..]).header("content-range", "bytes 0-1/2"),
            _ => response,
        });
        fixture.assert_pulls(&agent).await;
    }
}

#[tokio::test]
async fn prune_reclaims_an_abandoned_download() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.abandon_pull(&agent).await;
    wait_until(|| agent.images.prune(&[]).unwrap().bytes == 30_000).await;
    agent.assert_empty();
}

#[tokio::test]
async fn download_survives_more_interruptions_than_it_has_retries() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.filter_layer_responses(|_, response| response.deliver(Delivery::Cut(10_000)));
    fixture.assert_pulls(&agent).await;
    assert_eq!(
        fixture.requested_ranges(),
        Vec::from_iter((1..=10).map(|n| format!("bytes={n}0000-")))
    );
}

#[tokio::test]
async fn slow_download_may_outlast_the_stall_timeout() {
    let agent = Agent::with_config(|config| config.stall_timeout = Duration::from_secs(2));
    let fixture = RegistryFixture::new();
    fixture.filter_layer_responses(|_, response| {
        response.deliver(Delivery::Slow(30, Duration::from_millis(100)))
    });
    fixture.assert_pulls(&agent).await;
    assert_eq!(fixture.requested_ranges(), [""; 0]);
}

#[tokio::test]
async fn stalled_download_reports_its_retries_and_then_fails() {
    let agent = Agent::with_config(|config| config.stall_timeout = Duration::from_millis(300));
    let fixture = RegistryFixture::new();
    fixture.filter_layer_responses(|_, response| response.deliver(Delivery::Stall(0)));
    let (sender, mut progress) = watch::channel(Progress::default());
    let pull = agent.send(PullRequest { progress: Some(sender), ..request(&fixture.reference) });
    let (result, reported) = tokio::join!(pull, async {
        let progress = progress.wait_for(|progress| progress.retrying_because.is_some()).await;
        progress.unwrap().retrying_because.clone().unwrap()
    });
    assert!(reported.contains("sent no data for 300ms"), "{reported}");
    assert_fails(result, "sent no data for 300ms");
}

#[tokio::test]
async fn retries_while_the_registry_is_overloaded() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.filter_layer_responses(|count, response| match count {
        0 => Response::new(503, ""),
        1 => Response::new(429, ""),
        _ => response,
    });
    fixture.assert_pulls(&agent).await;
}

#[tokio::test]
async fn cached_image_outlives_its_registry() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    fixture.assert_pulls(&agent).await;
    let RegistryFixture { registry, reference, .. } = fixture;
    drop(registry);
    agent.pull(&reference).await.unwrap();
    let forced = PullRequest { always_pull: true, ..request(&reference) };
    assert_fails(agent.send(forced).await, "could not be reached: Connection refused");
}

#[tokio::test]
async fn refuses_wrong_layers_and_keeps_nothing() {
    let changes: [fn(&mut Vec<u8>); 3] =
        [|body| body[5000] ^= 1, |body| body.truncate(5000), |body| body.resize(1 << 20, 0)];
    for change in changes {
        let agent = Agent::new();
        let fixture = RegistryFixture::new();
        fixture.filter_layer_responses(move |_, mut response| {
            change(&mut response.body);
            response
        });

        assert_fails(agent.pull(&fixture.reference).await, "does not match its digest or size");
        agent.assert_empty();
    }
}

#[tokio::test]
async fn refuses_wrong_manifests_without_quoting_them() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    let pinned = format!("{}@{}", fixture.reference, digest("other"));
    let internal = r#"{"schemaVersion": "internal secret"}"#;

    for (reference, status, body, expected) in [
        (&pinned, 200, fixture.image.manifest_bytes(), "does not match its digest"),
        (&fixture.reference, 200, internal.into(), "manifest is invalid at line 1"),
        (&fixture.reference, 200, vec![b' '; 5 << 20], "too large"),
        (&fixture.reference, 404, internal.into(), "has no app/manifests/latest"),
        (&fixture.reference, 500, internal.into(), "HTTP status 500"),
    ] {
        fixture.registry.filter(move |_, _| Response::new(status, &body[..]));
        let result = agent.pull(reference).await;
        assert!(!format!("{result:?}").contains("secret"), "{result:?}");
        assert_fails(result, expected);
    }
}

#[tokio::test]
async fn refuses_endless_and_invalid_redirects() {
    let agent = Agent::new();
    let fixture = RegistryFixture::new();
    for (location, expected) in
        [("?again", "more than 10 times"), ("file:///etc/passwd", "invalid")]
    {
        fixture.filter_layer_responses(move |_, _| {
            Response::new(302, "").header("location", location)
        });
        assert_fails(agent.pull(&fixture.reference).await, expected);
        agent.assert_empty();
    }
}
