//! The interface to the leading master.

use bytes::Bytes;
use futures::stream::BoxStream;
use mezzo_access::Principal;
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_proto::v1::{FrameworkId, OfferId};

use crate::{DecodedCall, Error};

/// The scheduler API of the leading master.
pub trait Master: Send + Sync + 'static {
    /// Validates a SUBSCRIBE call and opens its subscription. Returns the id and the events of the
    /// new stream. Dropping the events ends the subscription.
    fn subscribe(
        &self,
        call: DecodedCall<Call>,
        principal: Option<Principal>,
    ) -> impl Future<Output = Result<(u64, BoxStream<'static, Box<Event>>), Error>> + Send;

    /// Validates and carries out any other call. `task_infos` holds the original bytes of the
    /// call's tasks.
    fn call(
        &self,
        stream: u64,
        call: DecodedCall<Call>,
        task_infos: Vec<Bytes>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns `None` if the framework has not subscribed to this leader.
    fn state(&self, framework: &FrameworkId) -> Option<FrameworkState>;

    /// Returns the outstanding offers of a framework.
    fn offers(&self, framework: &FrameworkId) -> Vec<OfferId>;
}

/// The state of a framework that has subscribed to this leader, through any API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameworkState {
    Connected,
    Disconnected,
}
