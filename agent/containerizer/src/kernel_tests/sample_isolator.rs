//! A sample isolator that acts inside the container: each container gets its own `/var/tmp`, which
//! is removed with it.
//!
//! The trait `Isolator` explains how to add an isolator. The sample is not part of the product, so
//! its test registers it through `IsolationOptions::additional`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use mezzo_agent_sys::{attach_mount, copy_mount};

use crate::Container;
use crate::isolators::{BoxError, ContainerDemand, IsolationPlan, Isolator};

#[derive(Debug)]
pub(super) struct PrivateTmp {
    /// Directory on the host with a subdirectory for each container. Only root may enter it.
    pub(super) root: PathBuf,
}

impl PrivateTmp {
    fn directory(&self, container: &Container) -> PathBuf {
        self.root.join(container.id.as_str())
    }
}

#[async_trait]
impl Isolator for PrivateTmp {
    fn name(&self) -> &'static str {
        "private-tmp"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        plan.process.pause = true;
        Ok(())
    }

    async fn isolate(
        &self,
        container: &Container,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        let directory = self.directory(container);
        fs::create_dir(&directory)?;
        Ok(fs::set_permissions(directory, Permissions::from_mode(0o1777))?)
    }

    async fn attach(&self, container: &Container) -> Result<(), BoxError> {
        // Open the directory before entering the container's mount namespace, because the directory
        // may be hidden there.
        let mount = copy_mount(File::open(self.directory(container))?.as_fd())?;
        Ok(container.in_mount_namespace(|| attach_mount(mount.as_fd(), c"/var/tmp"))?)
    }

    async fn recover(&self, containers: &[Arc<Container>]) -> Result<(), BoxError> {
        let known_ids = BTreeSet::from_iter(
            containers.iter().map(|container| OsStr::new(container.id.as_str())),
        );
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if !known_ids.contains(entry.file_name().as_os_str()) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    async fn cleanup(&self, container: &Container) -> Result<(), BoxError> {
        // A task may leave millions of files. Remove them asynchronously, so that this step does
        // not block its thread.
        match tokio::fs::remove_dir_all(self.directory(container)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => Ok(result?),
        }
    }
}
