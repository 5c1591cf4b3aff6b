//! The body of a request, on its way to the backend.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use http::header::{EXPECT, HeaderMap};
use http::{Request, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::error::ProxyError;
use crate::header_names;
use crate::limits::{CONTINUE_TIMEOUT, LINGER_SILENCE, LINGER_TIMEOUT};
use crate::transfer::{Transfer, UploadState};

/// The default is an empty body, which can be sent repeatedly.
#[derive(Default)]
pub(crate) struct Upload(Option<Box<Remainder>>);

struct Remainder {
    body: Incoming,
    transfer: Rc<Transfer>,
    /// Delays the first read, at which hyper sends `100 Continue` to the client.
    permission: Option<LocalBoxFuture<'static, ()>>,
}

impl Upload {
    pub(crate) fn new(body: Incoming, headers: &HeaderMap, transfer: &Rc<Transfer>) -> Self {
        if body.is_end_stream() {
            return Upload(None);
        }

        let expects_continue = transfer.version == Version::HTTP_11
            && headers
                .get(EXPECT)
                .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
        transfer.upload.set(if expects_continue {
            UploadState::Withheld
        } else {
            UploadState::WaitingForBackend
        });
        Upload(Some(Box::new(Remainder { body, transfer: Rc::clone(transfer), permission: None })))
    }

    /// Lets an HTTP/1 backend decide whether a client that waits for `100 Continue` sends its body.
    pub(crate) fn relay_continue(request: &mut Request<Upload>) {
        let Some(remainder) = &mut request.body_mut().0 else { return };
        if remainder.transfer.upload.get() != UploadState::Withheld {
            return;
        }

        let sender = Arc::new(Notify::new());
        let continued = Arc::clone(&sender).notified_owned();
        remainder.permission = Some(timeout(CONTINUE_TIMEOUT, continued).map(drop).boxed_local());

        request.headers_mut().insert(EXPECT, http::HeaderValue::from_static("100-continue"));
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                sender.notify_one();
            }
        });
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = ProxyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ProxyError>>> {
        let Some(Remainder { body, transfer, permission }) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        if let Some(waiting) = permission {
            ready!(waiting.poll_unpin(context));
            *permission = None;
        }

        transfer.upload.set(UploadState::WaitingForClient);
        let mut frame =
            ready!(poll_complete(body, transfer.version, context, ProxyError::Incomplete));
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
        {
            // Some servers merge trailers into the headers, and proxies do not check trailers.
            header_names::remove_forged(trailers, false);
        }

        let state = match &frame {
            Some(Ok(frame)) if frame.is_data() && !body.is_end_stream() => {
                UploadState::WaitingForBackend
            }
            Some(Ok(_)) | None => UploadState::Ended,
            Some(Err(_)) => UploadState::Failed,
        };
        transfer.record_progress(if let Some(Ok(frame)) = &frame { length(frame) } else { 0 });
        transfer.upload.set(state);
        if state != UploadState::WaitingForBackend {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |remainder| remainder.body.size_hint())
    }
}

impl Drop for Upload {
    /// Discards the rest of the body. Many clients read the response only after they have sent
    /// everything.
    fn drop(&mut self) {
        if let Some(remainder) = self.0.take()
            && remainder.transfer.upload.get() != UploadState::Withheld
            && remainder.transfer.may_wait()
        {
            remainder.transfer.upload.set(UploadState::Discarded);
            spawn_local(timeout(LINGER_TIMEOUT, discard(remainder.body, remainder.transfer)));
        }
    }
}

async fn discard(mut body: Incoming, transfer: Rc<Transfer>) {
    let reading = async {
        while let Ok(Some(Ok(frame))) = timeout(LINGER_SILENCE, body.frame()).await {
            transfer.record_progress(length(&frame));
        }
    };
    tokio::select! {
        biased;
        () = reading => {}
        () = transfer.aborted() => {}
    }
}

fn length(frame: &Frame<Bytes>) -> usize {
    frame.data_ref().map_or(0, Bytes::len)
}

/// Polls a body, and returns `error` if the body breaks off.
pub(crate) fn poll_complete(
    body: &mut Incoming,
    version: Version,
    context: &mut Context<'_>,
    error: ProxyError,
) -> Poll<Option<Result<Frame<Bytes>, ProxyError>>> {
    Poll::Ready(match ready!(Pin::new(&mut *body).poll_frame(context)) {
        // hyper reports a reset with the code NO_ERROR as a regular end.
        None if version == Version::HTTP_2 && !body.is_end_stream() => Some(Err(error)),
        frame => frame.map(|frame| frame.map_err(|_| error)),
    })
}
