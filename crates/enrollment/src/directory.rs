//! The files of one daemon or user. Each file is private to its owner, and is replaced atomically.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mezzo_access::{Fingerprint, IdentityFlags, Roster};
use mezzo_atomic_file::Draft;
use mezzo_format::Format;
use rcgen::{KeyPair, PublicKeyData};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[cfg(feature = "daemon")]
use crate::Ca;
use crate::api::{CiResponse, JoinResponse, SigningRequest};
use crate::validity::is_valid_at;
use crate::{EnrollmentError, Holder, Intent, Member, Subject, short_id};

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
const CERTIFICATE: &str = "cert.pem";
const KEY: &str = "key.pem";
/// The key of a join that has not finished.
const PENDING_KEY: &str = "pending-key.pem";
const ENROLLMENT: &str = "enrollment.json";
const ROSTER: &str = "roster.json";
/// The format of both JSON files.
const FORMAT: Format = Format::new(&[]);
const MASTERS: &str = "masters";
/// Exists from the creation of the CA until the first master has created the replicated log.
const NEW_CLUSTER: &str = "new-cluster";

/// Maximum time between renewals. A certificate thus has almost its whole lifetime left when an
/// outage begins.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_hours(1);

type Result<T> = std::result::Result<T, EnrollmentError>;

/// The content of `enrollment.json`, which a join writes last.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Enrollment {
    pub subject: Subject,
    pub lifetime_secs: u64,
    /// The machine's record; `None` for a user.
    pub member: Option<Member>,
}

impl Enrollment {
    /// Returns the lifetime of the cluster's certificates.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.lifetime_secs)
    }

    pub(crate) fn renewal_interval(&self) -> Duration {
        (self.lifetime() / 3).min(RENEWAL_INTERVAL_MAX)
    }
}

/// The directory with a key and its certificate. The key's holder must be able to write to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory(PathBuf);

impl Directory {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Returns the directory of `--tls-cert`, or `None` if the cluster does not manage that
    /// certificate.
    pub fn of(flags: &IdentityFlags) -> Option<Self> {
        let certificate = std::path::absolute(flags.tls_cert.as_ref()?).ok()?;
        let directory = Self::new(certificate.parent()?);
        (certificate.ends_with(CERTIFICATE) && directory.is_enrolled()).then_some(directory)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn is_enrolled(&self) -> bool {
        self.0.join(ENROLLMENT).exists()
    }

    /// Returns whether a new identity would overwrite a key or a certificate.
    pub fn has_pem_files(&self) -> bool {
        [CA, KEY, CERTIFICATE].iter().any(|name| self.0.join(name).exists())
    }

    /// Returns whether no master has started with this CA yet.
    pub fn is_new_cluster(&self) -> bool {
        self.0.join(NEW_CLUSTER).exists()
    }

    #[cfg(feature = "daemon")]
    pub(crate) fn mark_new_cluster(&self) -> Result<()> {
        self.write(NEW_CLUSTER, "")
    }

    /// Records that the cluster has a replicated log.
    pub fn mark_started(&self) -> Result<()> {
        if !self.is_new_cluster() {
            return Ok(());
        }
        let path = self.0.join(NEW_CLUSTER);
        let removed = fs::remove_file(&path).and_then(|()| File::open(&self.0)?.sync_all());
        removed.map_err(|source| EnrollmentError::Write { path, source })
    }

    pub fn identity_flags(&self) -> IdentityFlags {
        let [tls_ca, tls_cert, tls_key] =
            [CA, CERTIFICATE, KEY].map(|name| Some(self.0.join(name)));
        IdentityFlags { tls_ca, tls_cert, tls_key, ..IdentityFlags::default() }
    }

    /// Returns a value for `--master` that follows changes of the masters.
    pub fn master_flag(&self) -> String {
        format!("file://{}", self.0.join(MASTERS).display())
    }

    /// Returns the last known addresses of the masters, separated by commas.
    pub fn masters(&self) -> Result<String> {
        self.read(MASTERS)
    }

    pub fn enrollment(&self) -> Result<Enrollment> {
        self.read_json(ENROLLMENT)
    }

    /// Returns the id of the login, or `None` if this is not the readable directory of a user.
    pub fn login_id(&self) -> Option<String> {
        if self.enrollment().ok()?.subject.holder != Holder::User {
            return None;
        }
        let key = KeyPair::from_pem(&self.read(KEY).ok()?).ok()?;
        Some(short_id(Fingerprint::of(&key.subject_public_key_info())))
    }

    /// Returns the path of the CA's key, from which the masters also derive their secrets key.
    pub fn ca_key_path(&self) -> PathBuf {
        self.0.join(CA_KEY)
    }

    /// Reads the CA, which only a master's directory contains.
    #[cfg(feature = "daemon")]
    pub fn ca(&self) -> Result<Ca> {
        Ok(Ca::from_pem(self.read(CA)?, &self.read(CA_KEY)?)?)
    }

    /// Gives a master a certificate for other `hosts` from its own copy of the CA.
    ///
    /// # Errors
    /// The directory is not a master's, or a file cannot be written.
    #[cfg(feature = "daemon")]
    pub fn certify_master(&self, hosts: Vec<String>) -> Result<()> {
        let mut enrollment = self.enrollment()?;
        enrollment.subject.hosts = hosts;

        let key = self.renewal_request()?.verify()?;
        let certificate = self.ca()?.issue(&enrollment.subject, &key, enrollment.lifetime())?;
        self.save_certificate(&certificate)?;
        self.write_json(ENROLLMENT, &enrollment)
    }

    /// Reads a daemon's copy of the roster.
    pub fn roster(&self) -> Result<Roster> {
        self.read_json(ROSTER)
    }

    pub(crate) fn save_roster(&self, roster: &Roster) -> Result<()> {
        self.write_json(ROSTER, roster)?;
        self.save_masters(&roster.masters)
    }

    pub(crate) fn save_masters(&self, masters: &[String]) -> Result<()> {
        self.write(MASTERS, &masters.join(","))
    }

    pub(crate) fn save_certificate(&self, certificate: &str) -> Result<()> {
        self.write(CERTIFICATE, certificate)
    }

    /// Returns the time since the last renewal, or `None` if the clock was set back.
    pub(crate) fn certificate_age(&self) -> Option<Duration> {
        fs::metadata(self.0.join(CERTIFICATE)).ok()?.modified().ok()?.elapsed().ok()
    }

    /// Returns whether the certificate is readable, and `time` is in its validity period.
    pub(crate) fn is_valid_at(&self, time: SystemTime) -> bool {
        self.read(CERTIFICATE).is_ok_and(|pem| is_valid_at(&pem, time))
    }

    pub(crate) fn renewal_request(&self) -> Result<SigningRequest> {
        self.request_for(KEY)
    }

    pub(crate) fn proof(&self, intent: Intent) -> Result<SigningRequest> {
        Ok(SigningRequest::with_intent(&KeyPair::from_pem(&self.read(KEY)?)?, intent)?)
    }

    /// Returns a request for the key of the previous attempt, if there was an attempt. The masters
    /// recognise that key.
    pub(crate) fn join_request(&self) -> Result<SigningRequest> {
        match [PENDING_KEY, KEY].into_iter().find(|name| self.0.join(name).exists()) {
            Some(name) => self.request_for(name),
            None => self.new_key_request(),
        }
    }

    /// Generates a key, which replaces the current key only if the join succeeds.
    pub(crate) fn new_key_request(&self) -> Result<SigningRequest> {
        self.write(
            PENDING_KEY,
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem(),
        )?;
        self.request_for(PENDING_KEY)
    }

    /// Stores the part of `response` that is meant for `holder`.
    pub(crate) fn install(&self, holder: Holder, response: &JoinResponse) -> Result<()> {
        let issued = response.certificates.get(&holder).cloned();
        let (subject, certificate) =
            issued.ok_or_else(|| EnrollmentError::response("a certificate is missing"))?;

        self.write(CA, &response.ca)?;
        if let (Holder::Master, Some(key)) = (holder, &response.ca_key) {
            self.write(CA_KEY, key)?;
        }
        if holder.is_daemon() {
            self.save_roster(&response.roster)?;
        } else {
            self.save_masters(&response.roster.masters)?;
        }

        let pending = self.0.join(PENDING_KEY);
        let path = self.0.join(KEY);
        if pending.exists() {
            fs::rename(pending, &path).map_err(|source| EnrollmentError::Write { path, source })?;
        }
        self.save_certificate(&certificate)?;

        let lifetime_secs = response.lifetime_secs;
        let member = response.member.clone();
        self.write_json(ENROLLMENT, &Enrollment { subject, lifetime_secs, member })
    }

    /// Stores the certificate of a CI login, which nothing renews.
    pub(crate) fn install_ci(&self, key: &KeyPair, response: &CiResponse) -> Result<()> {
        self.write(CA, &response.ca)?;
        self.write(KEY, &key.serialize_pem())?;
        self.save_certificate(&response.certificate)
    }

    fn request_for(&self, key: &str) -> Result<SigningRequest> {
        Ok(SigningRequest::new(&KeyPair::from_pem(&self.read(key)?)?)?)
    }

    fn read(&self, name: &str) -> Result<String> {
        let path = self.0.join(name);
        fs::read_to_string(&path).map_err(|source| EnrollmentError::Read { path, source })
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        FORMAT.read(self.read(name)?.as_bytes()).map_err(|error| EnrollmentError::Read {
            path: self.0.join(name),
            source: error.into(),
        })
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        self.replace(name, |file| file.write_all(text.as_bytes()))
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<()> {
        self.replace(name, |file| {
            file.write_all(&serde_json::to_vec_pretty(&FORMAT.numbered(value))?)
        })
    }

    fn replace(&self, name: &str, fill: impl FnOnce(&mut Draft) -> io::Result<()>) -> Result<()> {
        let path = self.0.join(name);
        let replace = || {
            fs::create_dir_all(&self.0)?;
            let mut draft = Draft::beside(&path)?;
            fill(&mut draft)?;
            draft.commit(&path)
        };
        replace().map_err(|source| EnrollmentError::Write { path, source })
    }
}
