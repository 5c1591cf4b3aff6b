//! Tests of shared pulls, the limit on pulls per tenant, and progress reports. Concurrent pulls
//! must not hang (bug 3 in `main.rs`).

use futures::FutureExt;
use futures::future::{join_all, try_join_all};
use mezzo_agent_images::{Progress, PullRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::http::Delivery;
use crate::support::image::TestImage;
use crate::support::registry::Registry;
use crate::support::{Agent, always_pull_request, request, wait_until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousand_concurrent_requests_need_one_pull() {
    let agent = Agent::new();
    let registry = Registry::start();
    let reference = registry.push("app", &TestImage::of_files(&[("a", b"1"), ("b", b"2")]));
    let pulls = JoinSet::from_iter((0..1000).map(|number| {
        let request = PullRequest { owner: format!("owner-{}", number % 7), ..request(&reference) };
        let images = agent.images.clone();
        async move { images.pull(request).await.unwrap() }
    }));
    assert!(pulls.join_all().await.iter().all(|image| image.layers() == [1, 2]));
    assert_eq!(registry.requests().len(), 4, "the manifest, the configuration and two layers");
}

#[tokio::test]
async fn images_with_repeated_and_shared_layers_download_each_blob_once() {
    let agent = Agent::new();
    let registry = Registry::start();
    let a = ("a", &b"1"[..]);
    let b = ("b", &b"2"[..]);
    let repeated = TestImage::of_files(&[a, b, a, a, a, a, b, a]);
    let shared = TestImage::of_files(&[a, b, a, a, a, a, b, a, ("c", b"3")]);
    let references = [registry.push("repeated", &repeated), registry.push("shared", &shared)];
    let images = try_join_all(references.iter().map(|name| agent.pull(name))).await.unwrap();
    assert_eq!(images[0].layers(), &images[1].layers()[..8]);
    assert_eq!((agent.list_store_dir("layers").len(), agent.list_store_dir("blobs").len()), (9, 0));
    assert_eq!([0, 1].map(|layer| registry.count_gets(&repeated.layer_digest(layer))), [1, 1]);
}

#[tokio::test]
async fn images_with_the_same_layers_in_opposite_order_do_not_deadlock() {
    let agent = Agent::new();
    let registry = Registry::start();
    let mut files = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| (name, name.as_bytes()));
    let forward = registry.push("forward", &TestImage::of_files(&files));
    files.reverse();
    let backward = registry.push("backward", &TestImage::of_files(&files));
    tokio::try_join!(agent.pull(&forward), agent.pull(&backward)).unwrap();
}

#[tokio::test]
async fn pull_continues_after_its_first_request_is_cancelled() {
    let agent = Agent::new();
    let registry = Registry::start();
    let reference = registry.push("app", &TestImage::of_files(&[("a", b"1")]));
    let gate = registry.hold_back("/manifests/");

    let mut first = agent.pull(&reference).boxed();
    let mut second = agent.pull(&reference).boxed();
    tokio::select! {
        _ = &mut first => unreachable!(),
        () = wait_until(|| registry.count_gets("/manifests/") == 1) => {}
    }
    assert!((&mut second).now_or_never().is_none());

    drop(first);
    gate.call_once(|| ());
    second.await.unwrap();
    assert_eq!(registry.count_gets("/manifests/"), 1);
}

#[tokio::test]
async fn stalled_pulls_of_one_role_or_owner_do_not_block_another() {
    let agent = Agent::new();
    let registry = Registry::start();
    let image = TestImage::of_files(&[("a", b"1")]);
    let wanted = registry.push("wanted", &image);
    let of_bank = registry.push("bank", &image);
    let stalled = Vec::from_iter((0..20).map(|n| registry.push(&format!("stalled{n}"), &image)));
    registry.filter(|request, response| {
        if request.is_get_of("stalled") { response.deliver(Delivery::Stall(0)) } else { response }
    });

    let pull_as = |owner: &str, role: &str, name| {
        agent.send(PullRequest { owner: owner.into(), role: role.into(), ..request(name) })
    };
    let (of_shop, of_others) = stalled.split_at(10);
    let greedy = async {
        let shop =
            join_all(of_shop.iter().map(|name| pull_as("greedy", &format!("shop/{name}"), name)));
        let others = async {
            wait_until(|| registry.count_gets("stalled") == 3).await;
            pull_as("greedy", "bank", &of_bank).await.unwrap();
            join_all(of_others.iter().map(|name| pull_as("greedy", &name.replace('/', "-"), name)))
                .await
        };
        tokio::join!(shop, others)
    };

    let modest = async {
        wait_until(|| registry.count_gets("stalled") == 4).await;
        // The tenant "greedy" asks for the image first, but cannot start the pull, because it has
        // reached its limit of concurrent pulls. The request of "modest" must start the pull for
        // both.
        let (first, second) =
            tokio::join!(biased; pull_as("greedy", "*", &wanted), pull_as("modest", "*", &wanted));
        first.and(second).unwrap();
    };

    tokio::select! {
        _ = greedy => unreachable!(),
        () = modest => assert_eq!(registry.count_gets("stalled"), 4),
    }
}

#[tokio::test]
async fn reports_progress_only_if_the_image_is_not_cached() {
    let agent = Agent::new();
    let registry = Registry::start();
    let source = TestImage::of_files(&[("a", b"1"), ("b", b"2")]);
    let reference = registry.push("app", &source);
    let with_progress = |sender| PullRequest { progress: Some(sender), ..request(&reference) };

    let (sender, progress) = watch::channel(Progress::default());
    agent.send(with_progress(sender)).await.unwrap();
    let total_bytes = 2 * source.blobs[&source.layer_digest(0)].len() as u64;
    let done = Progress { total_bytes, total_layers: 2, ..Progress::default() };
    assert_eq!(
        *progress.borrow(),
        Progress { downloaded_bytes: total_bytes, unpacked_layers: 2, ..done }
    );

    let (sender, progress) = watch::channel(Progress::default());
    let cached = agent.images.pull(with_progress(sender.clone())).now_or_never();
    cached.expect("a cached image needs no waiting").unwrap();
    assert!(!progress.has_changed().unwrap());
}

#[tokio::test]
async fn forced_pull_follows_the_tag_and_downloads_only_new_layers() {
    let agent = Agent::new();
    let registry = Registry::start();
    let [old, new] = [b"1", b"2"].map(|version| TestImage::of_files(&[("a", b""), ("v", version)]));
    let reference = registry.push("app", &old);
    agent.pull(&reference).await.unwrap();
    agent.send(always_pull_request(&reference)).await.unwrap();
    assert_eq!(registry.requests().len(), 5, "an unchanged image needs only its manifest");

    registry.push("app", &new);
    assert_eq!(agent.pull(&reference).await.unwrap().digest(), old.digest());
    assert_eq!(agent.send(always_pull_request(&reference)).await.unwrap().digest(), new.digest());
    assert_eq!(registry.count_gets(&old.layer_digest(0)), 1);

    drop(registry);
    assert_eq!(agent.pull(&reference).await.unwrap().digest(), new.digest());
    let pinned = agent.pull(&format!("{reference}@{}", old.digest())).await.unwrap();
    assert_eq!(agent.read(&pinned, "v"), b"1");
}
