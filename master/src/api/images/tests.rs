//! Calls with scripted agents, in virtual time.

use std::sync::Arc;

use mezzo_proto::internal::v1::ImagePrepared;
use mezzo_proto::v1::master::prepare_image_response::Outcome;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::*;
use crate::access::callers::caller_with_acls;

#[derive(Default)]
struct Cluster {
    agents: ImageAgents,
    /// The one-letter ids of the agents that were asked, in order.
    asked: Arc<Mutex<String>>,
}

impl Cluster {
    /// Connects the agents `a`, `b` and so on, which always give these outcomes. `None` is silence.
    fn answering(outcomes: &[Option<Outcome>]) -> Self {
        let cluster = Cluster::default();
        for (id, outcome) in ('a'..='z').zip(outcomes) {
            cluster.add_agent(id, *outcome, format!("sha256:{}", "0".repeat(64)));
        }
        cluster
    }

    fn link(&self, id: char, is_supported: bool) -> ImageLink {
        let mut link = ImageLink::new(self.agents.clone());
        link.answers().set_supported(is_supported);
        link.open(&id.to_string());
        link
    }

    fn add_agent(&self, id: char, outcome: Option<Outcome>, digest: String) {
        let mut link = self.link(id, true);
        let asked = Arc::clone(&self.asked);
        let response = outcome.map(|outcome| PrepareImageResponse {
            outcome: outcome.into(),
            digest,
            ..PrepareImageResponse::default()
        });

        tokio::spawn(async move {
            loop {
                let request = link.next(|_| Ok(())).await;
                asked.lock().push(id);
                if response.is_some() {
                    let answer = ImagePrepared { id: request.id, response: response.clone() };
                    link.answers().deliver(&answer);
                }
            }
        });
    }

    /// Describes the outcome of a call, its duration, and the agents that it has asked.
    async fn resolve(&self, preferred: &str) -> String {
        let started = Instant::now();
        let preferred = Vec::from_iter(preferred.chars().map(String::from));
        let answer = self.agents.resolve(PrepareImage::default(), &preferred).await;

        let outcome = answer.map_or_else(|error| error.outcome(), |_| Outcome::Done);
        let asked = std::mem::take(&mut *self.asked.lock());
        format!("{outcome:?} after {} s from [{asked}]", started.elapsed().as_secs())
    }

    async fn failed_download(&self, agent_id: &str) -> Outcome {
        self.agents.download(PrepareImage::default(), agent_id).await.unwrap_err().outcome()
    }
}

#[tokio::test(start_paused = true)]
async fn asks_preferred_agents_first_and_the_other_agents_in_turn() {
    let cluster = Cluster::answering(&[Some(Outcome::Unavailable); 4]);
    assert_eq!(cluster.resolve("xbb").await, "Unavailable after 0 s from [bac]");
    assert_eq!(cluster.resolve("").await, "Unavailable after 0 s from [dab]");
}

#[tokio::test(start_paused = true)]
async fn refusal_is_not_retried() {
    let cluster = Cluster::answering(&[Some(Outcome::Refused), Some(Outcome::Done)]);
    assert_eq!(cluster.resolve("").await, "Refused after 0 s from [a]");
}

#[tokio::test(start_paused = true)]
async fn silent_agents_delay_a_call_for_a_limited_time() {
    let cluster = Cluster::answering(&[None, None, None, Some(Outcome::Done)]);
    assert_eq!(cluster.resolve("ad").await, "Done after 2 s from [ad]");
    assert_eq!(cluster.resolve("abc").await, "NoAnswer after 9 s from [abc]");
}

#[tokio::test(start_paused = true)]
async fn simulated_agent_is_not_asked() {
    let cluster = Cluster::default();
    let _link = cluster.link('a', false);
    assert_eq!(cluster.resolve("a").await, "NoAnswer after 0 s from []");
    assert_eq!(cluster.failed_download("disconnected").await, Outcome::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn malformed_digest_does_not_reach_the_caller() {
    let cluster = Cluster::default();
    cluster.add_agent('a', Some(Outcome::Done), "evil.example/app".to_owned());
    assert_eq!(cluster.resolve("").await, "NoAnswer after 0 s from [a]");
}

#[tokio::test(start_paused = true)]
async fn end_of_a_link_fails_its_download_and_keeps_a_newer_link() {
    let cluster = Cluster::default();
    let mut link = cluster.link('a', true);
    let _reader = link.answers();
    let reconnect = async {
        link.next(|_| Ok(())).await;
        cluster.add_agent('a', Some(Outcome::Done), String::new());
        drop(link);
    };

    let started = Instant::now();
    let (outcome, ()) = tokio::join!(cluster.failed_download("a"), reconnect);
    assert_eq!(outcome, Outcome::Unavailable);
    assert!(started.elapsed().is_zero());
    assert_eq!(cluster.resolve("").await, "Done after 0 s from [a]");
}

#[test]
fn busy_team_leaves_slots_for_other_teams() {
    let slots = Slots::default();
    let held = Vec::from_iter((0..1000).flat_map(|n| slots.take("apps", &format!("shop/{n}"))));
    assert_eq!(held.len(), 384);
    assert!(slots.take("apps", "bank").is_ok());

    drop(held);
    assert!(slots.take("apps", "shop").is_ok());
}

#[test]
fn caller_needs_the_permission_for_the_role() {
    let acls = r#"{"permissive": false, "register_frameworks":
        [{"principals": {"values": ["ann"]}, "roles": {"values": ["shop"]}}]}"#;
    let check_in = |role: &str| {
        let image = Some(Default::default());
        let request = PrepareImageRequest { role: role.into(), image, ..Default::default() };
        check(&caller_with_acls("ann", acls), &request).map_err(|refusal| refusal.http_code())
    };
    assert_eq!(["shop", "bank"].map(check_in), [Ok(()), Err(403)]);
}
