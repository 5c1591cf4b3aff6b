//! Incoming streams from other nodes.

use std::pin::Pin;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::hello::{HandshakeError, hello, receive_hello};
use super::incarnations::{Incarnations, StreamPermit};
use super::proto::replicated_log_server::{ReplicatedLog, ReplicatedLogServer};
use super::proto::{
    DiskSpaceRequest, DiskSpaceResponse, Hello, Message, StateFrame, StateTaken, message,
    state_frame,
};
use super::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES};
use crate::error::StateError;
use crate::transport::{Inbox, StateInbox};

/// Returns the log's gRPC service, to add to the caller's server.
pub fn service(inbox: Inbox) -> ReplicatedLogServer<impl ReplicatedLog> {
    ReplicatedLogServer::new(Service { inbox, incarnations: Incarnations::default() })
        .max_decoding_message_size(MESSAGE_BYTES)
}

/// Timeout between two snapshot frames.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Capacity of the channel for the responses on one stream. Three responses are sent without
/// waiting for space: this node's `Hello`, a second `Hello` once this node learns its group id, and
/// a final error. A `Hello` that tells the calling node that it is not a member waits for space.
const RESPONSE_CAPACITY: usize = 4;

/// Error text for a process whose log has stopped.
const LOG_ENDED: &str = "the replicated log of the called node has stopped";

struct Service {
    inbox: Inbox,
    incarnations: Incarnations,
}

impl Service {
    /// Performs the handshake on an incoming stream. Returns the `Hello` message that the calling
    /// node sent, and the `Hello` with which this node replies.
    async fn handshake<M>(
        &self,
        incoming: &mut Streaming<M>,
        hello_of: impl FnOnce(M) -> Option<Hello>,
    ) -> Result<(Hello, Hello), Status> {
        // Use a timeout, so that a caller that sends nothing cannot keep the stream open.
        let first =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, incoming.message()).await.map_err(|_| {
                Status::deadline_exceeded(
                    "timed out waiting for the handshake message of the calling node",
                )
            })??;
        let peer_hello = first.and_then(hello_of).ok_or_else(|| {
            Status::invalid_argument(
                "the first message on the stream must be the handshake message (Hello)",
            )
        })?;

        if !self.inbox.is_running() {
            return Err(Status::aborted(LOG_ENDED));
        }
        check(&self.inbox, &peer_hello)?;

        self.inbox.record_metadata(peer_hello.from, peer_hello.about.clone());
        let own_hello = hello(&self.inbox, peer_hello.from);
        Ok((peer_hello, own_hello))
    }
}

fn check(inbox: &Inbox, peer_hello: &Hello) -> Result<(), Status> {
    receive_hello(inbox, peer_hello).map_err(|reason| refuse_connection(peer_hello.from, reason))
}

fn refuse_connection(from: u64, error: HandshakeError) -> Status {
    let reason = error.to_string();
    tracing::warn!(from, reason, "refused a connection from another node of the replicated log");
    Status::failed_precondition(reason)
}

/// Passes the caller's messages to the log until the stream ends, the log stops, or another process
/// takes over the node id. A returned error is sent to the caller.
async fn forward_messages(
    inbox: &Inbox,
    mut peer_hello: Hello,
    own_hello: Hello,
    mut permit: StreamPermit,
    mut incoming: Streaming<Message>,
    responses: &mpsc::Sender<Result<Hello, Status>>,
) -> Result<(), Status> {
    let mut has_sent_group = !own_hello.group.is_empty();
    let mut reported_absent_at = own_hello.absent_at;
    let mut membership = inbox.membership.subscribe();
    // This send cannot fail for lack of space: the channel is empty.
    let _ = responses.try_send(Ok(own_hello));

    let ended = inbox.ended();
    let group_known = inbox.founded();
    tokio::pin!(ended, group_known);
    loop {
        let absent_at = membership.borrow_and_update().absent_at(peer_hello.from);
        let next = tokio::select! {
            // Cancel-safe: if `incoming.next()` is cancelled, the message stays in the stream.
            next = incoming.next() => next,
            // This node has just learned its group id, so check the calling node's handshake again
            // against that id. Cancel-safe: the same pinned future is polled in each iteration.
            () = &mut group_known, if !has_sent_group => {
                has_sent_group = true;
                check(inbox, &peer_hello)?;
                let _ = responses.try_send(Ok(hello(inbox, peer_hello.from)));
                continue;
            }
            // Cancel-safe: a cancelled `changed` does not mark the membership as seen.
            Ok(()) = membership.changed() => continue,
            // Tell the calling node that it is not a member. Use the stream that the calling node
            // opened, because this node may no longer have its own connection to a removed node.
            // Cancel-safe: `reported_absent_at` changes only when the report is sent.
            Ok(slot) = responses.reserve(), if absent_at > reported_absent_at => {
                reported_absent_at = absent_at;
                slot.send(Ok(hello(inbox, peer_hello.from)));
                continue;
            }
            // The log has stopped. Cancel-safe: the same pinned future is polled in each iteration.
            () = &mut ended => return Ok(()),
            // Another process has connected with the same node id as this stream's sender, so close
            // this stream. If the sender is still alive, it reconnects, which reveals that two
            // processes share the id. Cancel-safe.
            () = permit.replaced() => return Ok(()),
        };

        match next {
            Some(Ok(Message { part: Some(message::Part::Raft(message)) })) => {
                if !inbox.message_from(peer_hello.from, message.into()) {
                    return Ok(());
                }
            }
            // The calling node repeats its handshake, because it has learned its group id since the
            // first handshake.
            Some(Ok(Message { part: Some(message::Part::Hello(hello)) })) => {
                if hello.from != peer_hello.from {
                    return Err(Status::invalid_argument(
                        "the calling node sent a different node id than in its first handshake on \
                         this stream",
                    ));
                }
                check(inbox, &hello)?;
                peer_hello = hello;
            }
            Some(Ok(Message { part: None }) | Err(_)) | None => return Ok(()),
        }
    }
}

#[tonic::async_trait]
impl ReplicatedLog for Service {
    type MessagesStream = Pin<Box<dyn Stream<Item = Result<Hello, Status>> + Send>>;

    async fn messages(
        &self,
        request: Request<Streaming<Message>>,
    ) -> Result<Response<Self::MessagesStream>, Status> {
        let mut incoming = request.into_inner();
        let handshake = self.handshake(&mut incoming, |first| match first.part {
            Some(message::Part::Hello(hello)) => Some(hello),
            _ => None,
        });
        let (peer_hello, own_hello) = handshake.await?;
        let permit = self
            .incarnations
            .admit(&peer_hello)
            .map_err(|reason| refuse_connection(peer_hello.from, reason))?;

        let (responses, receiver) = mpsc::channel(RESPONSE_CAPACITY);
        let inbox = self.inbox.clone();
        tokio::spawn(async move {
            // When this task ends, it drops `responses`. That closes the response stream, which
            // tells the calling node that this node has stopped reading its messages.
            let listening =
                forward_messages(&inbox, peer_hello, own_hello, permit, incoming, &responses);
            if let Err(status) = listening.await {
                let _ = responses.try_send(Err(status));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn state(
        &self,
        request: Request<Streaming<StateFrame>>,
    ) -> Result<Response<StateTaken>, Status> {
        let mut incoming = request.into_inner();
        let handshake = self.handshake(&mut incoming, |first| match first.part {
            Some(state_frame::Part::Hello(hello)) => Some(hello),
            _ => None,
        });
        handshake.await?;

        let mut snapshot = None;
        loop {
            // Use a timeout, so that a hung sender cannot block snapshot transfers from other
            // nodes.
            let next =
                tokio::time::timeout(FRAME_TIMEOUT, incoming.message()).await.map_err(|_| {
                    Status::deadline_exceeded(
                        "timed out waiting for the next frame of the snapshot",
                    )
                })??;
            let Some(next) = next else { break };
            let Some(state_frame::Part::Frame(frame)) = next.part else { break };

            let inbox = self.inbox.clone();
            // Use a blocking thread, because frames are written to a file.
            let added = tokio::task::spawn_blocking(move || match snapshot {
                None => inbox.begin_state(&frame).map(|state| (state, false)),
                Some(state) => add_frame(state, &frame),
            });
            let (state_inbox, is_complete) = added
                .await
                .map_err(|error| Status::internal(error.to_string()))?
                .map_err(|error| refuse_snapshot(&error))?;

            if is_complete {
                return Ok(Response::new(StateTaken {}));
            }
            snapshot = Some(state_inbox);
        }

        Err(Status::invalid_argument("the stream ended before the snapshot was complete"))
    }

    async fn disk_space(
        &self,
        _: Request<DiskSpaceRequest>,
    ) -> Result<Response<DiskSpaceResponse>, Status> {
        Ok(Response::new(DiskSpaceResponse { has_space: self.inbox.has_disk_space() }))
    }
}

fn add_frame(mut snapshot: StateInbox, frame: &[u8]) -> Result<(StateInbox, bool), StateError> {
    let is_complete = snapshot.add(frame)?;
    Ok((snapshot, is_complete))
}

fn refuse_snapshot(error: &StateError) -> Status {
    tracing::warn!(
        error = %error,
        source = ?std::error::Error::source(error),
        "rejected a snapshot from another node"
    );
    Status::failed_precondition(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::proto::replicated_log_client::ReplicatedLogClient;
    use super::*;
    use crate::{Config, Events, FAMILIES, GroupId, Log, StateFamilies};
    use bytes::Bytes;
    use mezzo_store::{Layout, Store};
    use tempfile::TempDir;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::Code;
    use tonic::transport::{Endpoint, Server};

    const STATE: &str = "state";

    /// A test fixture: one running node, its gRPC service on loopback, and a client of that
    /// service. The node is an initial member of a new group, and cannot reach the other members.
    struct Fixture {
        _dir: TempDir,
        log: Log,
        _events: Events,
        client: ReplicatedLogClient<tonic::transport::Channel>,
    }

    impl Fixture {
        async fn new() -> Self {
            let dir = TempDir::new().expect("a directory");
            let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([STATE]));
            let store = Store::open(dir.path(), &layout).expect("opens");
            // A thread that closes RocksDB while the process exits would abort it.
            std::mem::forget(store.clone());

            let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
            let config = Config { founders: vec![1, 2], state: Some(state), ..Config::new(1) };
            let (log, events) = Log::start(store, &config, 0).expect("starts");

            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("binds");
            let address = format!("http://{}", listener.local_addr().expect("known"));
            let server = Server::builder().add_service(service(log.inbox()));
            tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

            let endpoint = Endpoint::from_shared(address).expect("an address");
            let channel = endpoint.connect().await.expect("connects");
            Self { _dir: dir, log, _events: events, client: ReplicatedLogClient::new(channel) }
        }

        /// Opens a stream with `hello`. Returns the sender for further messages, and the responses.
        async fn open_stream(
            &mut self,
            hello: Hello,
        ) -> Result<(mpsc::Sender<Message>, Streaming<Hello>), Status> {
            let (sender, receiver) = mpsc::channel(8);
            let first = Message { part: Some(message::Part::Hello(hello)) };
            sender.try_send(first).expect("the queue should have room");
            let responses = self.client.messages(ReceiverStream::new(receiver)).await?;
            Ok((sender, responses.into_inner()))
        }

        fn set_group(&self, group: u8) {
            self.log.inbox().group.send_replace(Some(GroupId([group; 16])));
        }
    }

    fn hello_with_group(group: &[u8]) -> Hello {
        let group = Bytes::copy_from_slice(group);
        Hello { protocol: 2, group, from: 2, to: 1, ..Hello::default() }
    }

    #[tokio::test]
    async fn repeats_handshake_once_group_is_known() {
        let mut fixture = Fixture::new().await;
        let (_new_node, mut new_node_responses) = fixture
            .open_stream(Hello { from: 3, ..hello_with_group(&[]) })
            .await
            .expect("the peer should be admitted");
        let (same_group, mut same_group_responses) = fixture
            .open_stream(hello_with_group(&[7; 16]))
            .await
            .expect("the peer should be admitted");
        let (_other_group, mut other_group_responses) = fixture
            .open_stream(hello_with_group(&[8; 16]))
            .await
            .expect("the peer should be admitted");
        for responses in
            [&mut new_node_responses, &mut same_group_responses, &mut other_group_responses]
        {
            assert_eq!(responses.message().await.expect("a welcome").expect("one").group, "");
        }

        fixture.set_group(7);
        for responses in [&mut new_node_responses, &mut same_group_responses] {
            let second_hello = responses.message().await.expect("a greeting").expect("one");
            assert_eq!(second_hello.group, Bytes::from_static(&[7; 16]));
        }
        let status = other_group_responses.message().await.expect_err("refused");
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.message().contains("another cluster's data"), "{status}");

        // Let the calling node send a second handshake, with a group id that differs from this
        // node's group id. This node must then reject the stream.
        let second_handshake =
            Message { part: Some(message::Part::Hello(hello_with_group(&[9; 16]))) };
        same_group.send(second_handshake).await.expect("open");
        let status = same_group_responses.message().await.expect_err("refused");
        assert!(status.message().contains("another cluster's data"), "{status}");
    }

    /// A peer that once sent the group id, and later connects without it, has lost its log and must
    /// be rejected. The receiving node records known members in its store, so that this check also
    /// works after it restarts.
    #[tokio::test]
    async fn a_node_that_has_lost_its_log_is_refused() {
        let mut fixture = Fixture::new().await;
        fixture.set_group(7);
        fixture
            .open_stream(hello_with_group(&[]))
            .await
            .expect("a peer without a group id should be admitted");
        fixture.open_stream(hello_with_group(&[7; 16])).await.expect("a member");

        // Wait until the store has the record of node 2: the store may delay an unsynced write
        // while the disk is busy.
        while !fixture.log.inbox().is_known_member(2) {
            tokio::task::yield_now().await;
        }
        let status = fixture.open_stream(hello_with_group(&[])).await.expect_err("refused");
        assert!(status.message().contains("has lost its log"), "{status}");

        // A member's process may send one `Hello` before it learns its group id and another `Hello`
        // afterwards. The first message can arrive last, and must still be accepted.
        let incarnation = Bytes::from_static(&[1; 16]);
        let with_incarnation = |group: &[u8], incarnation: &Bytes| Hello {
            life: incarnation.clone(),
            ..hello_with_group(group)
        };
        fixture.open_stream(with_incarnation(&[7; 16], &incarnation)).await.expect("a member");
        fixture
            .open_stream(with_incarnation(&[], &incarnation))
            .await
            .expect("the same process should be admitted");

        let other_incarnation = Bytes::from_static(&[2; 16]);
        fixture
            .open_stream(with_incarnation(&[], &other_incarnation))
            .await
            .expect_err("another process should be refused");
        assert!(!fixture.log.inbox().is_known_member(3));
    }

    #[tokio::test]
    async fn stores_peer_metadata_within_limits() {
        let mut fixture = Fixture::new().await;
        let peer_metadata = fixture.log.peer_metadata();
        let with_metadata = |metadata: &[u8]| Hello {
            about: Bytes::copy_from_slice(metadata),
            ..hello_with_group(&[])
        };

        for (metadata, expected) in [(&b"v1"[..], &b"v1"[..]), (b"v2", b"v2"), (&[0; 1025], b"v2")]
        {
            let _stream = fixture
                .open_stream(with_metadata(metadata))
                .await
                .expect("the peer should be admitted");
            assert_eq!(
                peer_metadata.borrow().get(&2).map(|metadata| &metadata[..]),
                Some(expected)
            );
        }

        for node_id in 3..100 {
            fixture.log.inbox().record_metadata(node_id, Bytes::new());
        }
        assert!(peer_metadata.borrow().len() <= 8 * crate::MAX_MEMBERS);
        assert!(peer_metadata.borrow().contains_key(&2), "a member is not forgotten");
    }

    #[tokio::test]
    async fn silent_caller_times_out() {
        let mut fixture = Fixture::new().await;
        let (_silent, receiver) = mpsc::channel(1);
        let result = fixture.client.messages(ReceiverStream::new(receiver)).await;
        assert_eq!(result.expect_err("refused").code(), Code::DeadlineExceeded);
        let (_silent, receiver) = mpsc::channel(1);
        let result = fixture.client.state(ReceiverStream::new(receiver)).await;
        assert_eq!(result.expect_err("refused").code(), Code::DeadlineExceeded);
    }
}
