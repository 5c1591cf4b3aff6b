//! Runs Docker's credential helpers.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use mezzo_types::DOCKER_HUB;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

use super::CredentialsError;
use super::credentials::Credentials;

/// Time limit of a helper, which may have to ask a cloud provider.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Size limit of a helper's output.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// The key under which credential helpers store the credentials for Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// The start of the output of a helper that has no credentials for a host.
const NOT_FOUND: &[u8] = b"credentials not found";

/// The user name that marks the secret as a refresh token.
const TOKEN_USER: &str = "<token>";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    username: String,
    secret: String,
}

/// Asks `docker-credential-NAME` from the agent's `PATH` for the credentials of `host`.
pub(super) async fn run(name: &str, host: &str) -> Result<Option<Credentials>, CredentialsError> {
    let program = format!("docker-credential-{name}");
    let failed =
        |what_went_wrong| CredentialsError::Helper { program: program.clone(), what_went_wrong };

    let key = if host == DOCKER_HUB { DOCKER_HUB_KEY } else { host };
    let (status, output) = timeout(TIMEOUT, execute(&program, key))
        .await
        .map_err(|_| failed(format!("did not finish within {TIMEOUT:?}")))?
        .map_err(|error| failed(format!("could not be run: {error}")))?;

    if output.starts_with(NOT_FOUND) {
        return Ok(None);
    }
    if !status.success() {
        return Err(failed(format!("failed with {status}")));
    }

    let Output { username, secret } = serde_json::from_slice(&output)
        .map_err(|_| failed("printed no valid credentials".to_owned()))?;
    Ok(match username.as_str() {
        _ if secret.is_empty() => None,
        TOKEN_USER => Some(Credentials::RefreshToken(secret)),
        _ => Some(Credentials::Password { user: username, password: secret }),
    })
}

async fn execute(program: &str, key: &str) -> io::Result<(ExitStatus, Vec<u8>)> {
    let mut child = Command::new(program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;

    if let Some(mut stdin) = child.stdin.take() {
        // A helper may answer without reading its input.
        let _ = stdin.write_all(key.as_bytes()).await;
    }

    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await?;
    }
    Ok((child.wait().await?, output))
}
