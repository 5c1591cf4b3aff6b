//! Mesos' simple discovery: an ACI is a file below a directory or a URL that the operator chooses.

use std::error::Error;
use std::iter::from_fn;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use reqwest::Url;
use tokio::sync::mpsc;

use super::AppcError;
use crate::https_config;
use crate::local::{LocalFile, LocalFiles};
use crate::pull::{Pull, PullError};
use crate::registry::{CHUNKS_AHEAD, client_builder};
use crate::sync::blocking;

/// Opens or downloads the archive at the relative path `file`.
pub(super) async fn fetch(pull: &Pull, file: String) -> Result<LocalFile, PullError> {
    let prefix = pull.config.appc_prefix.clone();
    if prefix.starts_with('/') {
        return blocking(move || open(Path::new(&prefix), file)).await;
    }

    // Without the slash, an image's name could extend the prefix's host name.
    let url = format!("{}/{file}", prefix.strip_suffix('/').unwrap_or(&prefix));
    let (sender, mut chunks) = mpsc::channel(CHUNKS_AHEAD);
    let store = pull.store.clone();
    let writing = blocking(move || store.unnamed_file(from_fn(|| chunks.blocking_recv())));
    let downloaded = download(&url, pull.config.stall_timeout, sender).await;

    let (archive, length) = writing.await?;
    downloaded.map_err(|error| AppcError::Download { file, source: error.into() })?;
    Ok(LocalFile::new(archive, 0..length))
}

fn open(directory: &Path, file: String) -> Result<LocalFile, PullError> {
    if !directory.join(&file).exists() {
        return Err(AppcError::NotFound { file }.into());
    }
    // Allow any directory: the operator, not a task, chose it.
    Ok(LocalFiles::open(directory, &[PathBuf::from("/")], true)?.file(Path::new(&file))?)
}

async fn download(
    url: &str,
    stall_timeout: Duration,
    chunks: mpsc::Sender<Bytes>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let url = Url::parse(url)?;
    let tls = blocking(|| https_config(&[], None)).await?;
    let client = client_builder(&url, stall_timeout)
        .tls_backend_preconfigured(tls)
        .https_only(url.scheme() == "https")
        .referer(false)
        .build()?;

    let receive = async {
        let mut response = client.get(url).send().await?.error_for_status()?;
        // Sending fails only if the thread that writes the file has failed. The caller reports that
        // error.
        while let Some(chunk) = response.chunk().await?
            && chunks.send(chunk).await.is_ok()
        {}
        Ok(())
    };
    // After a redirect, the URL may contain a token.
    Ok(receive.await.map_err(reqwest::Error::without_url)?)
}
