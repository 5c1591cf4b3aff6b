//! Resumable downloads of blobs.

use std::iter::from_fn;
use std::sync::Arc;

use bytes::Bytes;
use reqwest::header::{CONTENT_RANGE, HeaderMap, RANGE};
use reqwest::{Method, Response, StatusCode};
use tokio::sync::{OwnedMutexGuard, mpsc};

use super::attempts::Attempts;
use super::endpoint::Endpoint;
use super::hosts::Capability;
use super::{RegistryFault, Repository, blob_path};
use crate::manifest::Descriptor;
use crate::pull::{Meter, PullError};
use crate::store::{Blob, BlobFile, ImageStore, SpaceGuard, StoreError};
use crate::sync::blocking;

/// Number of received chunks, of up to 400 KiB each, that may wait for the thread that hashes and
/// writes them.
pub(crate) const CHUNKS_AHEAD: usize = 8;

type LockedFile = OwnedMutexGuard<BlobFile>;

/// The failure of one download attempt. Only failures of the registry are retried; failures of the
/// store are not.
enum Failure {
    Registry(RegistryFault),
    Store(StoreError),
}

impl From<RegistryFault> for Failure {
    fn from(fault: RegistryFault) -> Failure {
        Failure::Registry(fault)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

impl Repository {
    /// Downloads the missing part of a blob and verifies the blob. Always makes a request, so that
    /// the registry checks the requester's access even if another pull downloaded the content.
    pub(crate) async fn download(
        &self,
        descriptor: &Descriptor,
        store: &Arc<ImageStore>,
        blob: &Blob,
        meter: &mut Meter<'_>,
    ) -> Result<(), PullError> {
        let mut attempts = Attempts::new(self, Capability::Pull);
        loop {
            let endpoint = attempts.next().await?;
            let position = meter.position();
            let file = blob.clone().lock_owned().await;
            match (Download { endpoint, descriptor, store, meter }).attempt(file).await {
                Ok(()) => return Ok(()),
                Err(Failure::Store(error)) => return Err(error.into()),
                Err(Failure::Registry(fault)) => attempts.record_failure(endpoint, fault),
            }
            if meter.position() > position {
                attempts.made_progress();
            }
        }
    }
}

struct Download<'a, 'm> {
    endpoint: &'a Endpoint,
    descriptor: &'a Descriptor,
    store: &'a Arc<ImageStore>,
    meter: &'a mut Meter<'m>,
}

impl Download<'_, '_> {
    async fn attempt(mut self, file: LockedFile) -> Result<(), Failure> {
        let path = blob_path(self.descriptor);
        let (mut file, (mut offset, _)) = with_file(file, BlobFile::length_and_digest).await?;
        if offset >= self.descriptor.size {
            self.endpoint.request(Method::HEAD, &path, HeaderMap::new()).await?;
        } else {
            let response = self.request_from(&path, offset).await?;
            if offset > 0 && response.status() != StatusCode::PARTIAL_CONTENT {
                (file, ()) = with_file(file, BlobFile::clear).await?;
                offset = 0;
            }
            file = self.receive(response, file, offset).await?;
        }

        let (file, content) = with_file(file, BlobFile::length_and_digest).await?;
        if content == (self.descriptor.size, self.descriptor.digest) {
            self.meter.advance_to(self.descriptor.size);
            return Ok(());
        }

        with_file(file, BlobFile::clear).await?;
        // If the download was resumed, the bytes that were already on disk may be corrupt, for
        // example after a power loss. Report a transient failure then, so that the download starts
        // again from the beginning.
        let is_resumed = offset > 0;
        Err(Failure::Registry(if is_resumed {
            RegistryFault::NotResumed { path }
        } else {
            RegistryFault::WrongContent { path }
        }))
    }

    /// Requests the blob from `offset` on. The response has the whole blob unless its status is
    /// Partial Content.
    async fn request_from(&self, path: &str, offset: u64) -> Result<Response, RegistryFault> {
        if offset > 0 {
            let range =
                HeaderMap::from_iter(format!("bytes={offset}-").parse().map(|r| (RANGE, r)));
            match self.endpoint.request(Method::GET, path, range).await {
                Ok(response) if is_usable_from(&response, offset) => return Ok(response),
                Err(fault) if fault != RegistryFault::status(StatusCode::RANGE_NOT_SATISFIABLE) => {
                    return Err(fault);
                }
                _ => {}
            }
        }
        self.endpoint.request(Method::GET, path, HeaderMap::new()).await
    }

    /// Appends the response body to the blob's file. The writing thread holds the blob's lock, so
    /// it finishes safely even if the pull is cancelled.
    async fn receive(
        &mut self,
        mut response: Response,
        file: LockedFile,
        mut position: u64,
    ) -> Result<LockedFile, Failure> {
        let (sender, mut chunks) = mpsc::channel::<Bytes>(CHUNKS_AHEAD);
        let store = Arc::clone(self.store);
        let writing = with_file(file, move |file| {
            file.append(from_fn(|| chunks.blocking_recv()), SpaceGuard::new(&store))
        });

        let receiving = async move {
            while let Some(chunk) = self.endpoint.chunk(&mut response).await? {
                position += chunk.len() as u64;
                if position > self.descriptor.size {
                    return Err(RegistryFault::WrongContent { path: blob_path(self.descriptor) });
                }
                // Sending fails only if the thread that writes the file has failed. Its error is
                // returned below.
                if sender.send(chunk).await.is_err() {
                    break;
                }
                self.meter.advance_to(position);
            }
            Ok(())
        };

        let received = receiving.await;
        let (file, ()) = writing.await?;
        received?;
        Ok(file)
    }
}

fn is_usable_from(response: &Response, offset: u64) -> bool {
    let expected = format!("bytes {offset}-");
    let range = response.headers().get(CONTENT_RANGE);
    response.status() != StatusCode::PARTIAL_CONTENT
        || range.is_some_and(|range| range.as_bytes().starts_with(expected.as_bytes()))
}

/// Runs `operation` on a blocking thread. Returns the locked file together with the operation's
/// result.
fn with_file<T: Send + 'static>(
    mut file: LockedFile,
    operation: impl FnOnce(&mut BlobFile) -> Result<T, StoreError> + Send + 'static,
) -> impl Future<Output = Result<(LockedFile, T), StoreError>> {
    blocking(move || operation(&mut file).map(|value| (file, value)))
}
