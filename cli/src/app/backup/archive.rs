//! Reads the backups of a role. A task does that, because only tasks get the password.

use hyper::Method;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::{
    ChooseBackup, ChosenBackup, DEFINITIONS_FORMAT, ForgetBackups, InspectBackups, Operation,
    RoleStorage, SnapshotDefinitions, StepTask,
};
use mezzo_apps_model::{App, PathId};
use mezzo_backups::{Listing, Repository, SnapshotId};
use serde::Serialize;
use serde_json::json;

use super::history::History;
use super::scope::Scope;
use super::{operations, storage};
use crate::app::client::Client;
use crate::output::failure::Failure;
use crate::task::files;

/// Maximum size of a task's output. It fits a listing of 100,000 snapshots.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The repositories in the storage of a role.
pub(super) struct Archive<'a> {
    client: &'a Client,
    storage: RoleStorage,
}

impl<'a> Archive<'a> {
    /// Chooses the storage of `role`, or else of the role that `scope` has or would get.
    pub async fn open(
        client: &'a Client,
        scope: &Scope,
        role: Option<String>,
    ) -> Result<Archive<'a>, Failure> {
        let known = role.or_else(|| scope.role.clone());
        let is_guess = known.is_none();
        let role = storage::role_or_default(client, known).await?;

        match storage::require(client, &role).await {
            Err(failure) if is_guess => Err(failure.hint(format!(
                "{} has no apps that you may view, so name the role of its backups with --role; \
                 `mezzo backup storage set` gives a role its storage",
                scope.id
            ))),
            storage => Ok(Archive { client, storage: storage? }),
        }
    }

    pub fn role(&self) -> &str {
        &self.storage.role
    }

    /// Returns the snapshots of all repositories that `scope` may use.
    pub async fn histories(&self, scope: &Scope) -> Result<Vec<History>, Failure> {
        // Each listing also names the other repositories.
        let first = scope.likely_owner();
        let mut listing = self.listing(&first).await?;
        let repositories = std::mem::take(&mut listing.repositories);
        let mut histories = vec![History::new(first.clone(), listing)];

        let owners = repositories.iter().filter_map(|name| name.owner()?.parse::<PathId>().ok());
        for owner in owners.filter(|owner| *owner != first && scope.may_use(owner)) {
            let listing = Listing { repositories: Vec::new(), ..self.listing(&owner).await? };
            histories.push(History::new(owner, listing));
        }
        Ok(histories)
    }

    /// Lets the scheduler choose a backup.
    pub async fn choose(
        &self,
        History { owner, listing }: &History,
        number: Option<u64>,
        force: bool,
    ) -> Result<ChosenBackup, Failure> {
        let role = self.role().to_owned();
        let request =
            ChooseBackup { role, owner: owner.clone(), listing: listing.clone(), number, force };
        let path = format!("{PREFIX}/backup-storage/choose");
        Ok(self.client.call(Method::POST, &path, Some(json!(request))).await?)
    }

    /// Returns the apps and jobs that were stored with a snapshot.
    pub async fn definitions(&self, owner: &PathId, id: &SnapshotId) -> Result<Vec<App>, Failure> {
        let json = self.output(owner, Some(id.clone())).await?;
        let file = DEFINITIONS_FORMAT.read::<SnapshotDefinitions<App>>(&json);
        Ok(file.map_err(|error| unreadable(owner, &error))?.apps)
    }

    /// Deletes snapshots, and frees their space.
    pub async fn forget(
        &self,
        owner: &PathId,
        ids: Vec<SnapshotId>,
        force: bool,
    ) -> Result<(), Failure> {
        let repository = Repository::of(owner.as_str());
        let request = ForgetBackups { role: self.role().to_owned(), repository, ids };
        self.access(&format!("forget?force={force}"), request).await.map(drop)
    }

    /// Returns the sentence for a name without snapshots.
    pub fn absence(&self, scope: &Scope) -> String {
        let RoleStorage { role, storage, .. } = &self.storage;
        format!("{storage}, the storage of the role {role}, has no snapshot of {}", scope.id)
    }

    async fn listing(&self, owner: &PathId) -> Result<Listing, Failure> {
        let json = self.output(owner, None).await?;
        serde_json::from_slice(&json).map_err(|error| unreadable(owner, &error))
    }

    /// Returns the output of the task that inspects a repository.
    async fn output(
        &self,
        owner: &PathId,
        definitions_of: Option<SnapshotId>,
    ) -> Result<Vec<u8>, Failure> {
        let repository = Repository::of(owner.as_str());
        let request = InspectBackups { role: self.role().to_owned(), repository, definitions_of };
        let task = self.access("inspect", request).await?;
        let task = task.ok_or_else(|| Failure::new("the app scheduler has named no task"))?;
        output_of(self.client, &task).await
    }

    /// Carries out an operation on the storage, and returns its task.
    async fn access(
        &self,
        verb: &str,
        request: impl Serialize,
    ) -> Result<Option<StepTask>, Failure> {
        let path = format!("{PREFIX}/backup-storage/{verb}");
        let started: Vec<Operation> =
            self.client.call(Method::POST, &path, Some(json!(request))).await?;

        let mut ended = operations::follow(self.client, started).await?;
        operations::check(&ended)?;
        Ok(ended.pop().and_then(|operation| operation.task))
    }
}

fn unreadable(owner: &PathId, error: &dyn std::error::Error) -> Failure {
    Failure::from_error(format!("could not read the backups of {owner}"), error)
}

async fn output_of(client: &Client, step: &StepTask) -> Result<Vec<u8>, Failure> {
    let (agent, task) = operations::connect(client, step).await?;
    let mut request = files::request(&task, "stdout");
    request.with_rotated = true;

    let mut reader = agent.read_file(request).await?;
    let mut output = Vec::new();
    while let Some(chunk) = reader.next().await? {
        output.extend_from_slice(&chunk.data);
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(Failure::new(format!(
                "the list of snapshots has more than {} MiB; remove snapshots with restic",
                OUTPUT_BYTES_MAX >> 20
            )));
        }
    }
    Ok(output)
}
