//! The calls of `secrets.proto`.

use std::time::UNIX_EPOCH;

use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::{AccessDenied, Action};
use mezzo_master_core::Refusal;
use mezzo_proto::storage::v1::SecretVersionRecord;
use mezzo_proto::storage::v1::secret_record::Record;
use mezzo_proto::v1::secrets::call::Call as Kind;
use mezzo_proto::v1::secrets::{
    Call, Find, Found, KeyState, List, Remove, Response, SecretInfo, Set, Status, Stored,
    VersionInfo,
};
use mezzo_types::{SECRET_BYTES_MAX, SecretName, validate_role};
use ring::digest::{SHA256, digest};

use crate::error::SecretError;
use crate::records::Change;
use crate::services::check_change;
use crate::{KeyError, Secrets};

/// Number of versions at which a page of a list ends.
pub(crate) const PAGE_VERSIONS: usize = 1024;

impl Secrets {
    /// Authorizes and executes a call. Changes, reads of certificates and refusals go to the audit
    /// log. `is_confidential` says that the call arrived over TLS or loopback.
    ///
    /// # Errors
    /// The call is refused and has changed no secret, or this master no longer leads.
    pub async fn call(
        &self,
        caller: &Caller,
        is_confidential: bool,
        call: Call,
    ) -> Result<Response, Refusal> {
        let rule = "invalid call: set a field such as 'set', 'list' or 'remove'";
        let kind = call.call.ok_or_else(|| Refusal::invalid(rule))?;
        self.leader.confirm().await?;

        let description = describe(&kind);
        let is_audited = !matches!(kind, Kind::List(_) | Kind::Find(_) | Kind::GetStatus(_));
        let audit =
            if is_audited { Some(AuditGuard::new(caller, description.clone())) } else { None };
        let result = self.execute(caller, is_confidential, kind).await;
        match audit {
            Some(audit) => audit.log_outcome(&result),
            None if result.is_err() => AuditGuard::new(caller, description).log_outcome(&result),
            None => {}
        }
        result
    }

    async fn execute(
        &self,
        caller: &Caller,
        is_confidential: bool,
        kind: Kind,
    ) -> Result<Response, Refusal> {
        let mut response = Response::default();
        match kind {
            Kind::Set(_) | Kind::ReadCertificate(_) if !is_confidential => {
                return Err(SecretError::PlaintextCall.into());
            }
            Kind::Set(set) => response.stored = Some(self.set(caller, set).await?),
            Kind::Remove(remove) => response.versions = self.remove(caller, remove).await?,
            Kind::List(list) => response = self.list(caller, &list)?,
            Kind::Find(find) => response.found = Some(self.find(caller, &find)?),
            Kind::GetStatus(_) => response.status = Some(self.status(is_confidential)),
            Kind::ResetKey(_) => self.reset_key(caller).await?,
            Kind::ReadCertificate(read) => {
                response.certificate = Some(self.read_certificate(caller, read)?);
            }
        }
        Ok(response)
    }

    async fn set(
        &self,
        caller: &Caller,
        Set { role, name, value }: Set,
    ) -> Result<Stored, Refusal> {
        check_change(caller, &role, &name)?;
        let name = parse(&role, &name)?;
        if name.version.is_some() {
            return Err(SecretError::VersionGiven(name).into());
        }
        if value.len() > SECRET_BYTES_MAX {
            return Err(SecretError::LargeValue(value.len()).into());
        }

        self.prepare_key().await?;
        self.commit(|contents, changes| {
            if let Some(current) = contents.catalog.find(&role, &name)
                && contents.open(current).is_ok_and(|old| is_same_value(&old, &value))
            {
                return Ok(Stored { version: current.version, changed: false });
            }

            // Tasks always receive the current value of a copy, so earlier versions would only pile
            // up.
            if name.is_copy() {
                changes.extend(
                    contents.catalog.matching(&role, &name).iter().cloned().map(Change::Delete),
                );
            }

            let version = contents.catalog.next_version(&role, &name.name);
            let mut record = SecretVersionRecord {
                role,
                name: name.name,
                version,
                ciphertext: None,
                created: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
                author: caller.principal().unwrap_or_default(),
            };
            record.ciphertext = Some(contents.seal(&record, &value)?);
            changes.extend(contents.catalog.plan_addition(record)?);
            Ok(Stored { version, changed: true })
        })
        .await
    }

    async fn remove(
        &self,
        caller: &Caller,
        Remove { role, name }: Remove,
    ) -> Result<Vec<u64>, Refusal> {
        check_change(caller, &role, &name)?;
        let name = parse(&role, &name)?;

        self.commit(|contents, changes| {
            let records = contents.catalog.matching(&role, &name);
            if records.is_empty() {
                return Err(SecretError::NotFound { role, name }.into());
            }
            // Highest first, so that applying a change moves no other record.
            for record in records.iter().rev() {
                changes.extend(contents.catalog.plan_removal(record));
            }
            Ok(records.iter().map(|record| record.version).collect())
        })
        .await
    }

    fn list(&self, caller: &Caller, list: &List) -> Result<Response, AccessDenied> {
        let contents = self.contents();
        let roles = if list.role.is_empty() {
            let roles = contents.catalog.roles_from(&list.after_role);
            roles.filter(|role| check_view(caller, role).is_ok()).collect()
        } else {
            check_view(caller, &list.role)?;
            vec![list.role.as_str()]
        };

        let to_info = |record: &SecretVersionRecord| VersionInfo {
            version: record.version,
            created: record.created,
            author: record.author.clone(),
            unreadable: !contents.keyring.has_key_of(record.ciphertext()),
        };

        let mut page = Response::default();
        let mut count = 0;
        for role in roles {
            let after = if role == list.after_role { list.after_name.as_str() } else { "" };
            for (name, records) in contents.catalog.names_after(role, after) {
                if count >= PAGE_VERSIONS {
                    return Ok(Response { more: true, ..page });
                }
                count += records.len();
                page.secrets.push(SecretInfo {
                    role: role.to_owned(),
                    name: name.to_owned(),
                    versions: records.iter().map(to_info).collect(),
                });
            }
        }
        Ok(page)
    }

    fn find(&self, caller: &Caller, Find { role, names }: &Find) -> Result<Found, AccessDenied> {
        check_view(caller, role)?;
        let contents = self.contents();
        let agents_may_resolve = self.leader.agents_may_resolve();
        let mut found = Found { versions: Vec::new(), agents_may_resolve };

        for name in names {
            match name.parse().ok().and_then(|name| contents.catalog.find(role, &name)) {
                // Every launch with this version fails, and never reaches an agent's own secrets.
                Some(record) if contents.keyring.has_lost_key_of(record.ciphertext()) => {
                    found.versions.push(0);
                    found.agents_may_resolve = false;
                }
                record => found.versions.push(record.map_or(0, |record| record.version)),
            }
        }
        Ok(found)
    }

    fn status(&self, confidential: bool) -> Status {
        let error = self.check_key().err();
        let key = match error {
            None => KeyState::Ready,
            Some(KeyError::NotConfigured) => KeyState::NotConfigured,
            Some(_) => KeyState::Wrong,
        };
        let problem = error.map(|error| error.to_string()).unwrap_or_default();
        Status { key: key.into(), problem, confidential }
    }

    async fn reset_key(&self, caller: &Caller) -> Result<(), Refusal> {
        caller.check_all(Action::ManageSecrets)?;
        self.commit(|contents, changes| {
            if contents.keyring.check().is_ok() {
                return Err(SecretError::KeyMatches.into());
            }
            changes.push(Change::Put(Record::DataKey(contents.keyring.generate()?)));
            Ok(())
        })
        .await
    }
}

pub(crate) fn parse(role: &str, name: &str) -> Result<SecretName, SecretError> {
    validate_role(role)?;
    Ok(name.parse()?)
}

/// A framework in the role can read the values through a task, so it may also see the names.
fn check_view(caller: &Caller, role: &str) -> Result<(), AccessDenied> {
    if caller.may(Action::RegisterFrameworks, Some(role)) {
        return Ok(());
    }
    caller.check(Action::ManageSecrets, Some(role))
}

/// Compares digests, so that the duration does not reveal a common prefix.
fn is_same_value(old: &[u8], new: &[u8]) -> bool {
    digest(&SHA256, old).as_ref() == digest(&SHA256, new).as_ref()
}

/// Describes a call for the audit log.
fn describe(kind: &Kind) -> String {
    // An invalid name may be a misplaced value.
    let shown = |name: &str| match name.parse::<SecretName>() {
        Ok(name) => format!("'{name}'"),
        Err(_) => "with an invalid name".to_owned(),
    };
    match kind {
        Kind::Set(set) => format!("SET_SECRET {} of role '{}'", shown(&set.name), set.role),
        Kind::Remove(Remove { role, name }) => {
            format!("REMOVE_SECRET {} of role '{role}'", shown(name))
        }
        Kind::List(List { role, .. }) | Kind::Find(Find { role, .. }) => {
            format!("LIST_SECRETS of role '{role}'")
        }
        Kind::GetStatus(_) => "GET_SECRETS_STATUS".to_owned(),
        Kind::ResetKey(_) => "RESET_SECRETS_KEY".to_owned(),
        Kind::ReadCertificate(read) => {
            format!("READ_CERTIFICATE {} of role '{}'", shown(&read.name), read.role)
        }
    }
}
