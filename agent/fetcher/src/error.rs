//! Fetch errors, worded for the task's owner.

use std::io;

use mezzo_agent_images::StoreError;
use mezzo_telemetry::chain;

/// One URI could not be fetched.
#[derive(Debug, thiserror::Error)]
#[error("failed to fetch `{uri}`: {fault}")]
pub struct FetchError {
    /// The URI as given, without credentials.
    pub uri: String,
    pub fault: FetchFault,
}

/// The directory of a task's shared URIs could not be filled.
#[derive(Debug, thiserror::Error)]
pub enum SharedError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the shared files need more than the limit of {limit} bytes; put them into an image")]
    TooLarge { limit: u64 },
    #[error("could not store the shared files")]
    Io(#[from] io::Error),
}

/// The reason why a fetch failed. Each error message includes its underlying cause, because the
/// message is sent to the framework in a task status update.
#[derive(Debug, thiserror::Error)]
pub enum FetchFault {
    #[error("the fetch was cancelled")]
    Cancelled,

    #[error("the URI is empty")]
    EmptyUri,
    #[error(
        "the URI is a relative path; give an absolute path, or a URI that begins with file://, \
         http:// or https://"
    )]
    RelativePath,
    #[error(
        "the scheme `{scheme}` is not supported; use an absolute path, file://, http:// or https://"
    )]
    Scheme { scheme: String },
    #[error("the host of a `file://` URI must be empty or `localhost`, not `{host}`")]
    FileHost { host: String },
    #[error("the URI does not end in a file name; set `output_file`")]
    NoFileName,
    #[error(
        "invalid checksum `{given}`; use #sha256= with 64 or #sha512= with 128 hexadecimal digits"
    )]
    Checksum { given: String },
    #[error("`output_file` is `{name}`, which {rule}; give a relative path inside the sandbox")]
    OutputFile { name: String, rule: PathFault },

    #[error("could not open the file: {0}")]
    OpenSource(io::Error),
    #[error("the task's user (uid {uid}) has no permission to read the file")]
    NotReadable { uid: u32 },
    #[error("a task with an image can fetch only local files that all users may read")]
    NotWorldReadable,
    #[error("the path is not a regular file")]
    NotAFile,
    #[error("files on procfs (/proc) cannot be fetched; read the file in the task itself")]
    Procfs,
    #[error(
        "the path has too many symbolic links, or a procfs link such as /proc/self/fd/0; use the \
         resolved path"
    )]
    Links,
    #[error(
        "the file is in a place that is hidden from tasks, such as the agent's own directories or a \
         task's sandbox or volume; copy it to another directory and fetch it from there"
    )]
    Hidden,
    #[error("could not read the file: {0}")]
    ReadSource(io::Error),
    #[error("could not use the agent's fetcher cache: {0}")]
    WriteCache(io::Error),
    #[error("could not use the agent's fetcher cache: {}", chain(.0))]
    Cache(StoreError),

    #[error("the server answered with status {status}{}", reason(.status))]
    Status { status: u16 },
    #[error("the server did not answer within {seconds} seconds")]
    NoAnswer { seconds: u64 },
    #[error("the server sent nothing for {seconds} seconds")]
    Stalled { seconds: u64 },
    #[error(
        "the server sent {received} bytes in {seconds} seconds, and downloads slower than \
         {minimum} bytes per second are aborted; use a faster server"
    )]
    TooSlow { received: u64, seconds: u64, minimum: u64 },
    #[error("the server's host name could not be resolved")]
    HostNotFound,
    #[error("the server redirected more than {limit} times")]
    Redirects { limit: u32 },
    #[error("the HTTP request failed: {0}")]
    Request(String),
    #[error("the download was interrupted after {bytes} bytes: {error}")]
    Interrupted { bytes: u64, error: String },
    #[error("the file is larger than the limit of {limit} bytes")]
    TooLarge { limit: u64 },
    #[error(
        "the file's {algorithm} is {actual}, not {expected}; the content has changed or is damaged"
    )]
    Mismatch { algorithm: &'static str, expected: String, actual: String },

    #[error("could not {step} `{path}` in the sandbox: {source}")]
    Sandbox { step: &'static str, path: String, source: io::Error },
    #[error("`{path}` leads out of the sandbox through a symbolic link")]
    EscapesSandbox { path: String },

    #[error("the archive cannot be read: {0}")]
    BadArchive(io::Error),
    #[error("the archive's entry `{path}` {rule}")]
    EntryPath { path: String, rule: PathFault },
    #[error("the archive's entry `{path}` {rule}")]
    Entry { path: String, rule: &'static str },
    #[error("the archive unpacks to more than the limit of {limit} bytes")]
    UnpacksTooLarge { limit: u64 },
    #[error("the archive has more than the limit of {limit} entries")]
    TooManyEntries { limit: u64 },
}

/// The reason why a path cannot name a file in the sandbox. The text follows the path in a message.
#[derive(Debug, thiserror::Error)]
pub enum PathFault {
    #[error("is empty")]
    Empty,
    #[error("has a NUL character")]
    Nul,
    #[error("has `..` in it")]
    Parent,
    #[error("is an absolute path")]
    Absolute,
    #[error("names no file")]
    NoFile,
}

fn reason(status: &u16) -> &'static str {
    match status {
        401 => " (Unauthorized)",
        403 => " (Forbidden)",
        404 => " (Not Found)",
        410 => " (Gone)",
        500 => " (Internal Server Error)",
        502 => " (Bad Gateway)",
        503 => " (Service Unavailable)",
        504 => " (Gateway Timeout)",
        _ => "",
    }
}
