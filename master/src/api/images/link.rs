//! The requests and answers on the link to one agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_master_core::Refusal;
use mezzo_proto::internal::v1::{ImagePrepared, PrepareImage};
use mezzo_proto::v1::master::PrepareImageResponse;
use mezzo_proto::v1::master::prepare_image_response::Outcome;
use mezzo_types::is_image_digest;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::agents::ImageAgents;
use super::error::PrepareError;

/// Maximum number of unsent requests. Further callers wait, so a stalled link holds little memory.
const QUEUED_MAX: usize = 4;
/// Time after a request's deadline in which the agent's report of the timeout can arrive.
const ANSWER_GRACE: Duration = Duration::from_secs(1);
/// Maximum length of an agent's message, which schedulers store and show.
const MESSAGE_BYTES_MAX: usize = 2048;
/// Maximum number and total length of an image's `VOLUME` paths, which schedulers store. A
/// container cannot have more volumes.
pub(super) const VOLUMES_MAX: usize = 128;
pub(super) const VOLUMES_BYTES_MAX: usize = 16 << 10;

/// The result of a request. A response has the outcome DONE.
pub(super) type Answer = Result<PrepareImageResponse, PrepareError>;

type Call = (Box<PrepareImage>, oneshot::Sender<Answer>);

/// The callers' end of a link. Handles of the same link are equal.
#[derive(Debug, Clone)]
pub(super) struct AgentHandle(mpsc::Sender<Call>);

impl AgentHandle {
    /// Returns `None` if the link ends, or if the agent misses the deadline.
    pub(super) async fn ask(self, mut request: PrepareImage, deadline: Instant) -> Option<Answer> {
        let time_left = deadline.duration_since(Instant::now());
        request.timeout_ms = u64::try_from(time_left.as_millis()).unwrap_or(u64::MAX);

        let (caller, answer) = oneshot::channel();
        let exchange = async {
            self.0.send((Box::new(request), caller)).await.ok()?;
            answer.await.ok()
        };
        timeout_at(deadline + ANSWER_GRACE, exchange).await.ok()?
    }
}

impl PartialEq for AgentHandle {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

/// The sending half of a link. Dropping it ends the link's calls.
pub(crate) struct ImageLink {
    agents: ImageAgents,
    /// Set once callers can choose the agent.
    agent_id: Option<String>,
    handle: AgentHandle,
    calls: mpsc::Receiver<Call>,
    last_id: u64,
    shared: Arc<Mutex<Shared>>,
}

/// The receiving half of a link.
pub(crate) struct ImageAnswers(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    is_supported: bool,
    /// The waiting callers, by the id of their request.
    callers: BTreeMap<u64, oneshot::Sender<Answer>>,
}

impl ImageLink {
    pub(crate) fn new(agents: ImageAgents) -> Self {
        let (sender, calls) = mpsc::channel(QUEUED_MAX);
        let handle = AgentHandle(sender);
        Self { agents, agent_id: None, handle, calls, last_id: 0, shared: Arc::default() }
    }

    pub(crate) fn answers(&self) -> ImageAnswers {
        ImageAnswers(Arc::clone(&self.shared))
    }

    /// Lets callers choose the agent, unless it is simulated. Requests carry logins, so the core
    /// must have accepted the agent's registration.
    pub(crate) fn open(&mut self, agent_id: &str) {
        if self.agent_id.is_none() && self.shared.lock().is_supported {
            self.agents.insert(agent_id, self.handle.clone());
            self.agent_id = Some(agent_id.to_owned());
        }
    }

    /// Waits for the next request to send. Cancel-safe.
    pub(crate) async fn next(
        &mut self,
        mut insert_login: impl FnMut(&mut PrepareImage) -> Result<(), Refusal>,
    ) -> Box<PrepareImage> {
        while let Some((mut request, caller)) = self.calls.recv().await {
            if let Err(refusal) = insert_login(&mut request) {
                // The caller may have given up.
                let _ = caller.send(Err(PrepareError::Login(refusal)));
                continue;
            }

            self.last_id += 1;
            request.id = self.last_id;
            let mut shared = self.shared.lock();
            shared.callers.retain(|_, caller| !caller.is_closed());
            shared.callers.insert(request.id, caller);
            return request;
        }
        unreachable!("`handle` keeps the channel open")
    }
}

impl Drop for ImageLink {
    fn drop(&mut self) {
        if let Some(agent_id) = &self.agent_id {
            self.agents.remove(agent_id, &self.handle);
        }
        self.shared.lock().callers.clear();
    }
}

impl ImageAnswers {
    /// Records whether the agent has announced that it answers requests.
    pub(crate) fn set_supported(&self, is_supported: bool) {
        self.0.lock().is_supported = is_supported;
    }

    /// Passes an answer to its caller, if that caller still waits.
    pub(crate) fn deliver(&self, answer: &ImagePrepared) {
        let caller = self.0.lock().callers.remove(&answer.id);
        if let Some(caller) = caller
            && let Some(response) = &answer.response
        {
            let _ = caller.send(validate(response));
        }
    }
}

/// A scheduler appends the digest to an image's name, so an agent must not return any other text.
fn validate(response: &PrepareImageResponse) -> Answer {
    let PrepareImageResponse { digest, message, details, refusal, .. } = response;
    let shortened = |text: &str| text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
    let volumes = details.as_ref().map_or(&[][..], |details| &details.volumes);
    if volumes.len() > VOLUMES_MAX
        || volumes.iter().map(String::len).sum::<usize>() > VOLUMES_BYTES_MAX
    {
        return Err(PrepareError::TooManyVolumes);
    }

    match response.outcome() {
        Outcome::Done if digest.is_empty() || is_image_digest(digest) => Ok(PrepareImageResponse {
            outcome: Outcome::Done.into(),
            digest: digest.clone(),
            details: details.clone(),
            message: String::new(),
            refusal: shortened(refusal),
        }),
        Outcome::Done => Err(PrepareError::MalformedDigest),
        outcome => Err(PrepareError::Reported { outcome, message: shortened(message) }),
    }
}
