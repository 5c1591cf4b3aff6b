//! Resolves Mesos' virtual sandbox paths, `/frameworks/<framework>/executors/<executor>/runs/<container or latest>/…`,
//! to directories.

use std::path::PathBuf;

use mezzo_access::Caller;
use mezzo_authorization::AccessDenied;
use mezzo_types::{ContainerId, ExecutorId, FrameworkId};

use super::files::Files;
use crate::view::KnownContainer;

/// A path in a sandbox.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SandboxPath {
    pub(super) sandbox: PathBuf,
    /// Path relative to the sandbox; empty for the sandbox itself.
    pub(super) path: String,
}

/// A parsed sandbox path. The sandbox need not exist.
struct ParsedSandboxPath<'a> {
    framework: FrameworkId,
    executor: ExecutorId,
    /// `None` selects the latest run.
    container: Option<ContainerId>,
    path: &'a str,
}

impl Files {
    /// Returns two virtual paths for each container whose tasks the caller may view: with `latest` and with the container id.
    pub(super) fn virtual_paths(&self, caller: &Caller) -> Vec<String> {
        let viewer = self.view.seen_by(caller);
        let mut paths = Vec::new();
        for KnownContainer { framework, executor, container, user } in self.view.known_containers()
        {
            if !viewer.sees_tasks_of(&framework, user.as_deref()) {
                continue;
            }
            let runs = format!("/frameworks/{framework}/executors/{executor}/runs");
            paths.push(format!("{runs}/latest"));
            paths.push(format!("{runs}/{container}"));
        }
        paths
    }

    /// Resolves a virtual or real path; `None` if there is no such sandbox. Blocks on the disk.
    pub(super) fn resolve(&self, path: &str) -> Option<SandboxPath> {
        let ParsedSandboxPath { framework, executor, container, path } = self.parse_path(path)?;
        let sandbox = self.find_run(&framework, &executor, container)?;
        Some(SandboxPath { sandbox, path: path.to_owned() })
    }

    /// Resolves a path like [`Self::resolve`], and checks that the caller may access the sandbox.
    pub(super) fn resolve_authorized(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<Option<SandboxPath>, AccessDenied> {
        let Some(ParsedSandboxPath { framework, executor, container, path }) =
            self.parse_path(path)
        else {
            return Ok(None);
        };
        let sandbox = self.find_authorized_run(caller, &framework, &executor, container)?;
        Ok(sandbox.map(|sandbox| SandboxPath { sandbox, path: path.to_owned() }))
    }

    fn parse_path<'a>(&self, path: &'a str) -> Option<ParsedSandboxPath<'a>> {
        let relative = match self.work_dir.to_str().and_then(|work| path.strip_prefix(work)) {
            // The path is a real path in the work directory: `slaves/<agent>/frameworks/…`. Ignore the agent id in it,
            // because the container id is enough to identify the sandbox.
            Some(real) => {
                let (slaves, rest) = real.strip_prefix('/')?.split_once('/')?;
                let (_agent, rest) = rest.split_once('/')?;
                (slaves == "slaves").then_some(rest)?
            }
            None => path.strip_prefix('/').unwrap_or(path),
        };
        let mut parts = relative.splitn(7, '/');
        let mut id_after = |segment: &str| {
            let is_match = parts.next()? == segment;
            is_match.then(|| parts.next()).flatten().filter(|id| !id.is_empty())
        };
        let framework = FrameworkId::from(id_after("frameworks")?);
        let executor = ExecutorId::from(id_after("executors")?);
        let container = match id_after("runs")? {
            "latest" => None,
            id => Some(ContainerId::from(id)),
        };
        let path = parts.next().unwrap_or_default().trim_end_matches('/');
        Some(ParsedSandboxPath { framework, executor, container, path })
    }
}
