//! The master's own identity, and the checks of its callers.

use axum::Router;
use mezzo_access::{Acceptor, AclsFlag, Authenticator, Caller, Credentials, CurrentAcls, Identity};
use mezzo_enrollment::{Upkeep, with_users};
use mezzo_plugins::{Monitor, monitored_acls};

use super::{MasterError, has_peers};
use crate::access::local_callers;
use crate::api;
use crate::flags::Flags;
use crate::flags::access::Access;

/// The certificates, credentials and ACLs of a starting master.
pub(super) struct AccessControl {
    pub(super) acls: CurrentAcls,
    /// `None` unless the cluster manages this master's certificate.
    pub(super) upkeep: Option<Upkeep>,
    /// The credentials that this master accepts.
    pub(super) credentials: Option<Credentials>,
    pub(super) identity: Identity,
    pub(super) acceptor: Option<Acceptor>,
    authenticator: Option<Authenticator>,
}

impl AccessControl {
    /// Reads the files that `flags` name, and starts to keep the certificate and the ACLs current.
    pub(super) fn load(flags: &Flags, plugins: &Monitor) -> Result<Self, MasterError> {
        let access = flags.access.access(&flags.identity, has_peers(flags));
        let access = access.map_err(|error| MasterError::Access(error.into()))?;
        let Access { authenticator, acceptor, identity, credentials } = access;

        let upkeep = Upkeep::start(&flags.identity, &identity)
            .map_err(|error| MasterError::Access(error.into()))?;
        let acls = monitored_acls(flags.access.acls.as_ref(), plugins);
        Ok(Self { acls, upkeep, credentials, identity, acceptor, authenticator })
    }

    /// Waits for the first ACLs, adds the cluster's users to them, and waits for a valid
    /// certificate.
    pub(super) async fn finish_loading(&mut self, flags: &Flags) {
        if let Some(AclsFlag::Authorizer(socket)) = &flags.access.acls {
            // Wait for the authorizer's first ACLs before listening. Frameworks retry a failed
            // connection, but would give up if they were denied.
            tracing::info!(
                socket = %socket.display(),
                "waiting for the authorizer plugin to send its ACLs before the master starts \
                 listening"
            );
            self.acls.clone().changed().await;
        }
        self.acls = with_users(self.acls.clone(), self.upkeep.as_ref());

        if let Some(upkeep) = &self.upkeep {
            upkeep.valid_certificate().await;
        }
    }

    /// Adds authentication and authorization to `router`.
    pub(super) fn guard(&self, router: Router) -> Router {
        let router = Caller::add_middleware(
            router,
            self.acls.clone(),
            api::endpoint,
            api::GUARDED_ENDPOINTS,
        );
        let router = local_callers::guard(router);
        match self.authenticator.clone() {
            Some(authenticator) => authenticator.wrap(router),
            None => router,
        }
    }
}
