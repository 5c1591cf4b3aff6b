//! The masters' secret store. A Mezzo extension that requires gRPC.

use bytes::Bytes;
use mezzo_access::AuthChannel;

use super::Master;
use super::leader::OnFailover;
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::OperatorError;
use crate::v1::secrets::call::Call as Kind;
use crate::v1::secrets::secrets_client::SecretsClient;
use crate::v1::secrets::{
    Call, Certificate, Find, Found, GetStatus, List, ReadCertificate, Remove, ResetKey, Response,
    SecretInfo, Set, Status, Stored,
};

const CALL_NAME: &str = "a call on secrets";
/// Number of names in one call, which keeps the request below the masters' size limit.
const NAMES_PER_CALL: usize = 256;

impl Master {
    /// Stores a new version of a role's secret, unless the current version has this value.
    ///
    /// # Errors
    /// The master refuses the call or the connection is lost. Without TLS or loopback, the value is
    /// not sent.
    pub async fn set_secret(
        &self,
        role: &str,
        name: &str,
        value: impl Into<Bytes>,
    ) -> Result<Stored, OperatorError> {
        let status = self.call_secrets(Kind::GetStatus(GetStatus {})).await?.status;
        if !self.required_field(CALL_NAME, "status", status)?.confidential {
            let rule = "the value was not sent, because the connection is not encrypted; give the \
                        masters and agents certificates with `mezzo certs`";
            return Err(self.status_error(CALL_NAME, tonic::Status::failed_precondition(rule)));
        }
        let set = Set { role: role.to_owned(), name: name.to_owned(), value: value.into() };
        let stored = self.call_secrets(Kind::Set(set)).await?.stored;
        self.required_field(CALL_NAME, "stored", stored)
    }

    /// Removes `NAME` or `NAME@VERSION`, and returns the removed versions. Running tasks keep their
    /// values.
    ///
    /// # Errors
    /// The secret [does not exist](OperatorError::is_not_found), the master refuses the call, or
    /// the connection is lost.
    pub async fn remove_secret(&self, role: &str, name: &str) -> Result<Vec<u64>, OperatorError> {
        let remove = Remove { role: role.to_owned(), name: name.to_owned() };
        Ok(self.call_secrets(Kind::Remove(remove)).await?.versions)
    }

    /// Lists the secrets of `role`, or of all roles that the caller may see.
    ///
    /// # Errors
    /// The master refuses the call or the connection is lost.
    pub async fn list_secrets(&self, role: Option<&str>) -> Result<Vec<SecretInfo>, OperatorError> {
        let mut secrets = Vec::new();
        let mut list = List { role: role.unwrap_or_default().to_owned(), ..List::default() };
        loop {
            let page = self.call_secrets(Kind::List(list.clone())).await?;
            if let Some(last) = page.secrets.last() {
                list.after_role.clone_from(&last.role);
                list.after_name.clone_from(&last.name);
            }

            secrets.extend(page.secrets);
            if !page.more {
                return Ok(secrets);
            }
        }
    }

    /// Returns the version that a task in `role` would now receive for each `NAME` or
    /// `NAME@VERSION`.
    ///
    /// # Errors
    /// The master refuses the call or the connection is lost.
    pub async fn find_secrets(&self, role: &str, names: &[String]) -> Result<Found, OperatorError> {
        let mut all = Found::default();
        for names in names.chunks(NAMES_PER_CALL) {
            let find = Find { role: role.to_owned(), names: names.to_vec() };
            let response = self.call_secrets(Kind::Find(find)).await?;
            let found = self.required_field(CALL_NAME, "found", response.found)?;
            all.versions.extend(found.versions);
            all.agents_may_resolve |= found.agents_may_resolve;
        }
        Ok(all)
    }

    /// Returns the certificate chain and the private key in `NAME` or `NAME@VERSION`.
    ///
    /// # Errors
    /// The secret [does not exist](OperatorError::is_not_found) or has another kind of value, the
    /// caller is not the app scheduler, or the connection is unencrypted or lost.
    pub async fn read_certificate(
        &self,
        role: &str,
        name: &str,
    ) -> Result<Certificate, OperatorError> {
        let read = ReadCertificate { role: role.to_owned(), name: name.to_owned() };
        let certificate = self.call_secrets(Kind::ReadCertificate(read)).await?.certificate;
        self.required_field(CALL_NAME, "certificate", certificate)
    }

    /// Returns whether the leader can encrypt and decrypt values.
    ///
    /// # Errors
    /// The master refuses the call or the connection is lost.
    pub async fn secrets_status(&self) -> Result<Status, OperatorError> {
        let status = self.call_secrets(Kind::GetStatus(GetStatus {})).await?.status;
        self.required_field(CALL_NAME, "status", status)
    }

    /// Continues with the leader's key after the former key was lost. Earlier values stay
    /// unreadable.
    ///
    /// # Errors
    /// The leader has the right key or no key, the caller is no administrator, or the connection is
    /// lost.
    pub async fn reset_secrets_key(&self) -> Result<(), OperatorError> {
        self.call_secrets(Kind::ResetKey(ResetKey {})).await.map(drop)
    }

    async fn call_secrets(&self, kind: Kind) -> Result<Response, OperatorError> {
        let on_failover = match kind {
            Kind::List(_) | Kind::Find(_) | Kind::GetStatus(_) | Kind::ReadCertificate(_) => {
                OnFailover::Repeat
            }
            Kind::Set(_) | Kind::Remove(_) | Kind::ResetKey(_) => OnFailover::Fail,
        };

        let call = &Call { call: Some(kind) };
        let send = |channel: AuthChannel| async move {
            let client = SecretsClient::new(channel);
            client.max_decoding_message_size(MAX_MESSAGE_BYTES).invoke(call.clone()).await
        };
        match Box::pin(self.grpc(CALL_NAME)?.call(on_failover, send)).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(self.status_error(CALL_NAME, status)),
        }
    }
}
