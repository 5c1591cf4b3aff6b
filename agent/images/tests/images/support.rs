//! Test helpers: images, registries, disks, and a stand-in for the agent that uses the crate.

pub mod archive;
pub mod built;
pub mod docker_registry;
pub mod http;
pub mod image;
pub mod mount;
pub mod registry;
pub mod tree;

use std::error::Error;
use std::fs;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use mezzo_agent_images::{Image, Images, ImagesConfig, PullRequest};
use serde_json::json;
use tempfile::TempDir;

use image::TestImage;

/// Time after which a test gives up on a condition.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A store in a temporary directory, which also holds the test's other files.
pub struct Agent {
    pub images: Images,
    pub config: ImagesConfig,
    directory: TempDir,
}

impl Agent {
    pub fn new() -> Agent {
        Agent::with_config(|_| {})
    }

    pub fn with_config(configure: impl FnOnce(&mut ImagesConfig)) -> Agent {
        let directory = TempDir::new().unwrap();
        let mut config = config(&directory.path().join("store"));
        config.local_dirs = vec![directory.path().to_owned()];
        config.docker_config = Some(directory.path().join("config.json"));
        config.hosts_dir = Some(directory.path().join("hosts"));
        configure(&mut config);
        Agent { images: Images::new(config.clone()), config, directory }
    }

    /// Closes the store. The next use opens it with the current `config`.
    pub fn restart(&mut self) {
        self.images = Images::new(self.config.clone());
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    pub async fn send(&self, request: PullRequest) -> Result<Image, String> {
        let result = tokio::time::timeout(WAIT_TIMEOUT, self.images.pull(request)).await;
        result.expect("the pull hangs").map_err(|error| describe(&error))
    }

    pub async fn pull(&self, reference: &str) -> Result<Image, String> {
        self.send(request(reference)).await
    }

    /// Writes `image` as an OCI layout into the directory `name`, and pulls it from there.
    pub async fn load(&self, name: &str, image: &TestImage) -> Result<Image, String> {
        self.pull(&image.write_layout(&self.path(name))).await
    }

    /// Reads a file from the topmost layer that contains it.
    pub fn read(&self, image: &Image, path: &str) -> Vec<u8> {
        let read = |layer: &u64| fs::read(self.images.layers_dir().join(format!("{layer}/{path}")));
        image.layers().iter().rev().flat_map(read).next().expect("no layer has the file")
    }

    /// Lists a subdirectory of the store.
    pub fn list_store_dir(&self, directory: &str) -> Vec<String> {
        names(&self.config.directory.join(directory))
    }

    pub fn image_names(&self) -> Vec<String> {
        self.images.list().unwrap().into_iter().map(|image| image.name).collect()
    }

    #[track_caller]
    pub fn assert_empty(&self) {
        let all = [self.image_names(), self.list_store_dir("layers"), self.list_store_dir("blobs")]
            .concat();
        assert_eq!(all, [""; 0]);
    }
}

/// Returns test settings: retries are quick, and no disk headroom is required, so that tests do not
/// depend on the machine's free disk space.
pub fn config(directory: &Path) -> ImagesConfig {
    ImagesConfig {
        disk_headroom: 0.0,
        retry_delay: Duration::from_millis(5),
        architecture: "amd64".to_owned(),
        ..ImagesConfig::new(directory)
    }
}

pub fn request(reference: &str) -> PullRequest {
    PullRequest::new(reference.parse().unwrap())
}

pub fn always_pull_request(reference: &str) -> PullRequest {
    PullRequest { always_pull: true, ..request(reference) }
}

/// Returns a Docker configuration file with one password.
pub fn docker_config(host: &str, user: &str, password: &str) -> Vec<u8> {
    json!({"auths": {host: {"username": user, "password": password}}}).to_string().into()
}

/// Returns an error with all its sources.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let causes = successors(Some(error), |&error| error.source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}

#[track_caller]
pub fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let error = result.expect_err(expected);
    assert!(error.contains(expected), "{error:?} does not contain {expected:?}");
}

pub fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names = Vec::from_iter(entries.map(|e| e.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

/// Runs a program and returns its output.
#[track_caller]
pub fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

pub async fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "the condition never became true");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A reproducible random number generator.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        self.0 >> 32
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.next() as usize % limit
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        if items.is_empty() {
            return None;
        }
        Some(items[self.below(items.len())].clone())
    }

    /// Returns bytes that do not compress.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length + 4);
        while bytes.len() < length {
            bytes.extend_from_slice(&(self.next() as u32).to_le_bytes());
        }
        bytes.truncate(length);
        bytes
    }
}
