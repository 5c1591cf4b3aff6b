//! Inserts values and registry logins into launches. The role is that of the allocation, which the
//! core has checked.

use bytes::Bytes;
use mezzo_access::may_log_refusal;
use mezzo_backups::{RoleStorage, StorageValue};
use mezzo_limits::TokenBucket;
use mezzo_proto::internal::v1::{RunTask, RunTaskGroup};
use mezzo_proto::v1::image::Docker;
use mezzo_proto::v1::secret::{Reference, Type, Value};
use mezzo_proto::v1::{ContainerInfo, ExecutorInfo, Secret, TaskInfo};
use mezzo_types::{
    ATTACHED_LOGIN_KEY, BACKUP_STORAGE_SECRET, DOCKER_HUB, HasSecrets, SecretName, pull_secrets,
    split_registry_host,
};
use prost::Message as _;

use crate::delivery::RATE;
use crate::error::SecretError;
use crate::records::OWNER;
use crate::store::Contents;

/// Maximum size of the values in one launch. A short reference can expand to a large value.
pub(crate) const LAUNCH_BYTES_MAX: usize = 2 << 20;
/// Size that each value adds towards [`LAUNCH_BYTES_MAX`], so that the number of decryptions is
/// limited too.
const VALUE_OVERHEAD_BYTES: usize = 256;

pub(crate) struct Launch<'a> {
    pub(crate) contents: &'a Contents,
    pub(crate) role: String,
    /// True if the launch comes from the app scheduler.
    pub(crate) is_app: bool,
    /// The parent of `role`, if the launch comes from the service scheduler.
    pub(crate) storage_role: Option<String>,
    pub(crate) is_confidential: bool,
    pub(crate) bucket: &'a mut TokenBucket,
    pub(crate) now_ns: u64,
    /// Size of the values so far.
    pub(crate) bytes: usize,
}

impl Launch<'_> {
    pub(crate) fn fill_single(&mut self, run: &mut RunTask) -> Result<(), SecretError> {
        run.task_info = self.filled_task(&run.task_info, run.launch_executor)?;
        Ok(())
    }

    pub(crate) fn fill_group(&mut self, run: &mut RunTaskGroup) -> Result<(), SecretError> {
        let tasks = run.task_infos.iter().map(|task| self.filled_task(task, false));
        let tasks = tasks.collect::<Result<_, _>>()?;
        if run.launch_executor
            && let Some(executor) = &mut run.executor_info
        {
            *executor = self.filled_executor(executor.clone())?;
        }
        run.task_infos = tasks;
        Ok(())
    }

    pub(crate) fn fill_image(&mut self, image: &mut Docker) -> Result<(), SecretError> {
        if let Some(secret) = &mut image.config {
            self.replace(secret)?;
        }
        self.attach_login(&image.name, &mut image.config)
    }

    /// A running executor has its values, so its next task must not fail if they were removed from
    /// the store.
    fn filled_task(
        &mut self,
        encoded: &Bytes,
        starts_executor: bool,
    ) -> Result<Bytes, SecretError> {
        // The agent reports a malformed task.
        let Ok(mut task) = TaskInfo::decode(encoded.clone()) else { return Ok(encoded.clone()) };
        let bytes_before = self.bytes;
        let executor = task.executor.take();
        self.replace_references(&mut task)?;
        self.attach_logins(task.container.as_mut())?;
        task.executor = match executor {
            Some(executor) if starts_executor => Some(self.filled_executor(executor)?),
            executor => executor,
        };
        Ok(if self.bytes == bytes_before { encoded.clone() } else { task.encode_to_vec().into() })
    }

    fn filled_executor(&mut self, mut executor: ExecutorInfo) -> Result<ExecutorInfo, SecretError> {
        self.replace_references(&mut executor)?;
        self.attach_logins(executor.container.as_mut())?;
        Ok(executor)
    }

    fn replace_references(&mut self, message: &mut impl HasSecrets) -> Result<(), SecretError> {
        let mut result = Ok(());
        message.each_secret(&mut |secret| {
            if result.is_ok() {
                result = self.replace(secret);
            }
        });
        result
    }

    /// Keeps the reference beside the value; see [`mezzo_types::restore_references`].
    fn replace(&mut self, secret: &mut Secret) -> Result<(), SecretError> {
        if secret.r#type() == Type::Reference
            && let Some(reference) = &secret.reference
            && let Some(value) = self.referenced_value(reference)?
        {
            secret.set_type(Type::Value);
            secret.value = Some(value);
        }
        Ok(())
    }

    fn referenced_value(&mut self, reference: &Reference) -> Result<Option<Value>, SecretError> {
        if reference.name == BACKUP_STORAGE_SECRET {
            // A database must start even if its role has lost the storage.
            return match self.storage_variable(reference.key()) {
                Ok(None) | Err(SecretError::NotFound { .. } | SecretError::Unreadable { .. }) => {
                    // A task whose size has not grown would keep its references.
                    self.bytes += VALUE_OVERHEAD_BYTES;
                    Ok(Some(Value::default()))
                }
                result => result,
            };
        }

        let Ok(name) = SecretName::from_reference(reference) else { return Ok(None) };
        if name.service().is_none() {
            return self.value(&name);
        }

        // The app scheduler passes the endpoint as the key only if it has checked the author's
        // permission. Its earlier versions pass any name, but never a key.
        if !self.is_app || reference.key().is_empty() {
            return Err(SecretError::NotAnApp(name));
        }
        match self.value(&name)? {
            None => Err(SecretError::NotFound { role: self.role.clone(), name }),
            value => Ok(value),
        }
    }

    /// Returns the value of one of [`RoleStorage::VARIABLES`].
    fn storage_variable(&mut self, variable: &str) -> Result<Option<Value>, SecretError> {
        let role = self.storage_role.clone().ok_or(SecretError::NotAService)?;
        let name = SecretName { name: BACKUP_STORAGE_SECRET.to_owned(), version: None };
        let copy = self.value_in(&role, &name)?;
        let storage: Option<RoleStorage> =
            copy.and_then(|copy| serde_json::from_slice(&copy.data).ok());

        match storage.as_ref().and_then(|storage| storage.variable(variable)) {
            Some(StorageValue::Text(text)) => Ok(Some(Value { data: text.to_owned().into() })),
            Some(StorageValue::Secret { name, version }) => {
                self.value_in(&role, &SecretName { name: name.to_owned(), version: Some(version) })
            }
            None => Ok(None),
        }
    }

    fn attach_logins(&mut self, container: Option<&mut ContainerInfo>) -> Result<(), SecretError> {
        for (image, config) in container.into_iter().flat_map(pull_secrets) {
            self.attach_login(image, config)?;
        }
        Ok(())
    }

    fn attach_login(
        &mut self,
        image: &str,
        config: &mut Option<Secret>,
    ) -> Result<(), SecretError> {
        let (host, _) = split_registry_host(image.strip_prefix("docker://").unwrap_or(image));
        let name = SecretName::of_registry_login(host.unwrap_or(DOCKER_HUB));
        if config.is_none()
            && let Some(value) = self.login(&name)?
        {
            let key = Some(ATTACHED_LOGIN_KEY.to_owned());
            *config = Some(Secret {
                r#type: Some(Type::Value.into()),
                reference: Some(Reference { name: name.name, key }),
                value: Some(value),
            });
        }
        Ok(())
    }

    /// The task did not ask for the login, and its image may be public. So an unusable login fails
    /// at most the pull.
    fn login(&mut self, name: &SecretName) -> Result<Option<Value>, SecretError> {
        match self.value(name) {
            Err(error @ (SecretError::Unreadable { .. } | SecretError::PlaintextLink(_))) => {
                if may_log_refusal(Some(OWNER), self.role.len() + name.name.len()) {
                    tracing::warn!(role = self.role, %error, "sent a task without its registry login");
                }
                Ok(None)
            }
            result => result,
        }
    }

    fn value(&mut self, name: &SecretName) -> Result<Option<Value>, SecretError> {
        self.value_in(&self.role.clone(), name)
    }

    fn value_in(&mut self, role: &str, name: &SecretName) -> Result<Option<Value>, SecretError> {
        let catalog = &self.contents.catalog;
        let Some(record) = catalog.find(role, name) else {
            if name.version.is_some() && catalog.knows(role, &name.name) {
                return Err(SecretError::NotFound { role: role.to_owned(), name: name.clone() });
            }
            return Ok(None);
        };
        if !self.is_confidential {
            return Err(SecretError::PlaintextLink(name.clone()));
        }

        let bytes = VALUE_OVERHEAD_BYTES + record.ciphertext().len();
        self.bytes += bytes;
        if self.bytes > LAUNCH_BYTES_MAX {
            return Err(SecretError::LargeLaunch);
        }
        if !self.bucket.try_take(self.now_ns, RATE, bytes as u64) {
            return Err(SecretError::FastLaunches);
        }

        match self.contents.open(record) {
            Ok(data) => Ok(Some(Value { data })),
            Err(cause) => Err(SecretError::Unreadable { name: name.clone(), cause }),
        }
    }
}
