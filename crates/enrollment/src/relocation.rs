//! Asks the masters to change a machine's addresses.

use std::collections::BTreeMap;

use http::StatusCode;
use mezzo_access::Fingerprint;

use crate::api::{MOVE_PATH, MoveRequest};
use crate::enroll::install;
use crate::transport::{Transport, Trust};
use crate::{Checks, Directory, EnrollmentError, Holder, Intent, Machine, Secret};

/// A change of this machine's addresses. The machine's keys identify it, so it needs no token.
pub struct Relocation {
    pub ca: Fingerprint,
    /// The `host:port` of each master, separated by commas.
    pub masters: String,
    /// The names after the move.
    pub machine: Machine,
    pub directories: Vec<(Holder, Directory)>,
    /// A token that vouches for the addresses from which the machine does not connect.
    pub secret: Option<Secret>,
    pub checks: Checks,
}

/// The leader's answer to a [`Relocation`].
#[derive(Debug)]
pub enum MoveOutcome {
    /// The directories have their new certificates.
    Moved,
    /// Another machine must first give up the address. Contains the leader's explanation.
    Blocked(String),
    /// The machine was removed, or is newer than a restored backup.
    NoMember,
}

impl Relocation {
    /// Sends the request, and stores the certificates. Can be repeated at any point.
    ///
    /// # Errors
    /// The masters are unreachable or refuse an address, or a file cannot be written.
    pub async fn request(&self) -> Result<MoveOutcome, EnrollmentError> {
        let mut request = MoveRequest {
            machine: self.machine.clone(),
            proofs: BTreeMap::new(),
            secret: self.secret.clone(),
            checks: self.checks.clone(),
        };
        for (holder, directory) in &self.directories {
            request.proofs.insert(*holder, directory.proof(Intent::Move)?);
        }

        let transport = Transport::new(Trust::Pinned(self.ca), &self.masters)?;
        match transport.call(MOVE_PATH, &request).await {
            Ok(response) => install(&self.directories, &response).map(|()| MoveOutcome::Moved),
            Err(EnrollmentError::Refused { status, message }) => match status {
                StatusCode::LOCKED => Ok(MoveOutcome::Blocked(message)),
                StatusCode::GONE => Ok(MoveOutcome::NoMember),
                _ => Err(EnrollmentError::Refused { status, message }),
            },
            Err(error) => Err(error),
        }
    }
}
