//! Resolves Mesos' virtual sandbox paths,
//! `/frameworks/<framework>/executors/<executor>/runs/<container or latest>/…`, to directories.
//! Below a sandbox, `tasks/<task>` and `containers/<id>` lead to the sandboxes of nested
//! containers. `/containers/<id>` is the sandbox of a standalone container.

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
    /// Returns two virtual paths for each container whose tasks the caller may view: with `latest`
    /// and with the container id.
    pub(super) fn virtual_paths(&self, caller: &Caller) -> Vec<String> {
        let viewer = self.view.seen_by(caller);
        let mut paths = Vec::new();
        for KnownContainer { framework, executor, container, user, role } in
            self.view.known_containers()
        {
            if !viewer.sees_tasks_of(&framework, user.as_deref(), &role) {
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
            // The path is a real path in the work directory: `slaves/<agent>/frameworks/…`. Ignore
            // the agent id in it, because the container id is enough to identify the sandbox.
            Some(real) => {
                let (slaves, rest) = real.strip_prefix('/')?.split_once('/')?;
                let (_agent, rest) = rest.split_once('/')?;
                if slaves != "slaves" {
                    return None;
                }
                rest
            }
            None => path.strip_prefix('/').unwrap_or(path),
        };

        if let Some((name, path)) = child("containers/", relative) {
            let entry = self.nested.as_ref()?.get(name)?;
            let owner = &entry.record.owner;
            let framework = owner.framework.as_str().into();
            let executor = owner.executor.as_str().into();
            let parsed =
                ParsedSandboxPath { framework, executor, container: Some(entry.id()), path };
            return Some(self.descend(parsed, name.to_owned()));
        }

        let mut parts = relative.splitn(7, '/');
        let mut id_after = |segment: &str| {
            if parts.next()? != segment {
                return None;
            }
            parts.next().filter(|id| !id.is_empty())
        };
        let framework = FrameworkId::from(id_after("frameworks")?);
        let executor = ExecutorId::from(id_after("executors")?);
        let container = match id_after("runs")? {
            "latest" => None,
            id => Some(ContainerId::from(id)),
        };
        let path = parts.next().unwrap_or_default().trim_end_matches('/');
        let mut parsed = ParsedSandboxPath { framework, executor, container, path };

        let ParsedSandboxPath { framework, executor, container, .. } = &parsed;
        if let Some((task, rest)) = child("tasks/", path)
            && let Some(id) =
                self.view.container_in_pod(framework, executor, container.as_ref(), task)
        {
            parsed.container = Some(id);
            parsed.path = rest;
        }

        if child("containers/", parsed.path).is_some()
            && let Some(run) =
                self.find_run(&parsed.framework, &parsed.executor, parsed.container.clone())
        {
            return Some(self.descend(parsed, run.file_name()?.to_str()?.to_owned()));
        }
        Some(parsed)
    }

    /// Follows the leading `containers/<id>` of a path in the container `name`, as long as they
    /// name known containers.
    fn descend<'a>(
        &self,
        mut parsed: ParsedSandboxPath<'a>,
        mut name: String,
    ) -> ParsedSandboxPath<'a> {
        while let Some((id, rest)) = child("containers/", parsed.path) {
            name = format!("{name}.{id}");
            let launched =
                self.nested.as_ref().and_then(|nested| nested.get(&name)).map(|entry| entry.id());
            let task = || {
                Some(ContainerId::from(name.as_str())).filter(|id| self.view.owner_of(id).is_some())
            };
            let Some(container) = launched.or_else(task) else { break };

            parsed.container = Some(container);
            parsed.path = rest;
        }
        parsed
    }
}

/// Splits a path below `directory` into its first name and the rest.
fn child<'a>(directory: &str, path: &'a str) -> Option<(&'a str, &'a str)> {
    let path = path.strip_prefix(directory)?;
    Some(path.split_once('/').unwrap_or((path, "")))
}
