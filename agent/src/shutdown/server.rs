//! The agent's side: accepts requests, remembers the announcement, and reports the progress.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_agent_core::{Input, ShutdownProgress};
use nix::unistd::geteuid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{CANCEL, DONE, FAILED, MARKER, PREPARE, WAITING, socket_path};

/// Maximum length of a request, which is one word.
const REQUEST_BYTES_MAX: u64 = 64;
/// Time that a client has to send its request. Later clients wait meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed request, so that a lack of file descriptors causes no busy loop.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct Request {
    cancels: bool,
    stream: UnixStream,
}

impl Request {
    pub(crate) fn input(&self) -> Input {
        if self.cancels { Input::MachineShutdownCancelled } else { Input::MachineShutdown }
    }
}

/// Serves the socket until it is dropped.
#[derive(Debug)]
pub(crate) struct ShutdownServer {
    marker: PathBuf,
    boot_id: String,
    requests: mpsc::Receiver<Request>,
    progress: watch::Sender<Option<ShutdownProgress>>,
    _acceptor: JoinSet<()>,
}

impl ShutdownServer {
    /// Listens in `runtime_dir`. A failure is only logged, because the running tasks need their
    /// agent.
    pub(crate) fn start(runtime_dir: &Path, boot_id: &str) -> Self {
        let (sender, requests) = mpsc::channel(1);
        let mut acceptor = JoinSet::new();
        match listen(runtime_dir) {
            Ok(listener) => _ = acceptor.spawn(accept_requests(listener, sender)),
            Err(error) => tracing::error!(
                %error,
                "could not create a socket in the runtime directory, so a reboot will not move \
                 tasks first; fix the cause and restart the agent"
            ),
        }
        ShutdownServer {
            marker: runtime_dir.join(MARKER),
            boot_id: boot_id.to_owned(),
            requests,
            progress: watch::Sender::new(None),
            _acceptor: acceptor,
        }
    }

    /// Returns whether a shutdown was announced during this boot, and not cancelled.
    pub(crate) fn was_announced(&self) -> bool {
        fs::read_to_string(&self.marker).is_ok_and(|boot_id| boot_id == self.boot_id)
    }

    /// Waits for a request. Returns `None` if the socket could not be created. Cancel-safe.
    pub(crate) async fn next_request(&mut self) -> Option<Request> {
        self.requests.recv().await
    }

    /// Passes the core's progress to the waiting commands, and records the start or cancellation of
    /// a shutdown.
    pub(crate) fn publish(&self, progress: Option<ShutdownProgress>) {
        let former = *self.progress.borrow();
        if former.is_some() != progress.is_some()
            && let Err(error) = self.record(progress.is_some())
        {
            let path = self.marker.display();
            tracing::warn!(%path, %error, "could not update the record of the machine's shutdown");
        }
        if former != progress {
            self.progress.send_replace(progress);
        }
    }

    fn record(&self, is_announced: bool) -> io::Result<()> {
        if is_announced {
            tracing::info!(
                "preparing for a shutdown of the machine; if the machine stays up, run `mezzo \
                 agent prepare-shutdown --cancel`"
            );
            fs::write(&self.marker, &self.boot_id)
        } else {
            tracing::info!("the shutdown of the machine was cancelled");
            remove_if_present(&self.marker)
        }
    }

    /// Answers a request in the background. Call this after the request's effect is published.
    pub(crate) fn answer(&self, request: Request) {
        tokio::spawn(report(request, self.progress.subscribe()));
    }
}

fn listen(runtime_dir: &Path) -> io::Result<UnixListener> {
    let directory = File::open(runtime_dir)?;
    let path = socket_path(&directory);
    remove_if_present(&path)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

async fn accept_requests(listener: UnixListener, requests: mpsc::Sender<Request>) {
    while let Ok(permit) = requests.reserve().await {
        match accept_request(&listener).await {
            Ok(request) => permit.send(request),
            Err(error) => {
                tracing::warn!(%error, "could not accept a request to prepare for a shutdown");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn accept_request(listener: &UnixListener) -> io::Result<Request> {
    let (mut stream, _) = listener.accept().await?;
    // Another user may have connected before the socket got its mode.
    if ![0, geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }

    let mut lines = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)).lines();
    let line = timeout(REQUEST_TIMEOUT, lines.next_line()).await??;
    match line.as_deref() {
        Some(PREPARE) => Ok(Request { cancels: false, stream }),
        Some(CANCEL) => Ok(Request { cancels: true, stream }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

async fn report(
    Request { cancels, mut stream }: Request,
    mut progress: watch::Receiver<Option<ShutdownProgress>>,
) -> io::Result<()> {
    if cancels {
        return stream.write_all(format!("{DONE} cancelled\n").as_bytes()).await;
    }
    loop {
        let (status, text) = describe(*progress.borrow_and_update());
        stream.write_all(format!("{status} {text}\n").as_bytes()).await?;
        if status != WAITING || progress.changed().await.is_err() {
            return Ok(());
        }
    }
}

fn describe(progress: Option<ShutdownProgress>) -> (&'static str, String) {
    use ShutdownProgress::{Moving, Ready, Reporting, Stopping};
    let count = |tasks| if tasks == 1 { "1 task".to_owned() } else { format!("{tasks} tasks") };
    match progress {
        None => (FAILED, "the shutdown was cancelled".to_owned()),
        Some(Moving { tasks }) => {
            (WAITING, format!("waiting for the schedulers to move or stop {}", count(tasks)))
        }
        Some(Stopping { tasks }) => (WAITING, format!("stopping {}", count(tasks))),
        Some(Reporting) => (WAITING, "reporting the ended tasks to their schedulers".to_owned()),
        Some(Ready { unreported: 0 }) => (DONE, "the machine can shut down".to_owned()),
        Some(Ready { unreported }) => {
            let warning = format!("no scheduler has confirmed the end of {}", count(unreported));
            (DONE, format!("the machine can shut down, but {warning}"))
        }
    }
}
