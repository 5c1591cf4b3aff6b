//! `mezzo certs`: creates a certificate authority (CA) for a cluster and issues certificates.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_access::{DirectoryError, create_and_check, create_owner_writable};
use mezzo_atomic_file::Draft;
use mezzo_enrollment::{CA_LIFETIME, Ca, Certified};
use mezzo_sdk::IdentityFlags;
use rcgen::KeyPair;

use crate::output::failure::{Failure, warn};
use crate::output::print_text;

/// Maximum validity of a certificate: that of the CA.
const AUTHORITY_DAYS: i64 = CA_LIFETIME.as_secs() as i64 / (24 * 3600);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The first call also creates the cluster's certificate authority. Copy ca.pem to every machine, \
and keep ca-key.pem secret. All masters share one principal, so one certificate with all their \
host names is enough:

  mezzo certs master --host m1.example.org,m2.example.org,m3.example.org
  mezzo certs agent-1 --host a1.example.org
  mezzo certs agent-2 --host a2.example.org
  mezzo certs ops

A certificate for the principal `master` identifies its owner as a master. To use another \
principal for the masters, add master.mezzo to --host.

To renew a certificate and its key, run the same command again. Running daemons reload the \
files.")]
pub(crate) struct CertsArguments {
    /// Principal that the certificate identifies.
    #[arg(value_parser = principal)]
    principal: String,

    /// Host names and IP addresses of the certificate's owner. Required for masters and agents.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    host: Vec<String>,

    /// Number of days for which the certificate is valid.
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(i64).range(1..=AUTHORITY_DAYS))]
    days: i64,

    /// Directory for the certificates and keys. Other users must not be able to change it.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// Checks that a principal can be used as a file name.
fn principal(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
    match text {
        "ca" => Err("this name is reserved for the files of the certificate authority".to_owned()),
        _ if text.ends_with("-key") => {
            Err("must not end with '-key', because NAME-key.pem is the key file of NAME".to_owned())
        }
        _ if text.is_empty() || text.starts_with('.') || !text.chars().all(is_allowed) => {
            Err("must consist of letters, digits, '-', '_', '.' and '@', and must not start with \
                 '.'"
            .to_owned())
        }
        _ => Ok(text.to_owned()),
    }
}

pub(crate) fn certs(arguments: &CertsArguments) -> Result<(), Failure> {
    let CertsArguments { principal, host, days, dir } = arguments;
    if let Some(insecure_dir) = check_directory(dir)? {
        warn(&replaceable_message(&insecure_dir));
    }
    let files = issue(dir, principal, host, *days)?;
    let flags =
        files.flag_values().map(|(name, path)| format!("--{} {path}", name.replace('_', "-")));
    print_text(&format!("{}\n", flags.collect::<Vec<_>>().join(" ")))
}

/// Creates `dir`, and applies the same permission checks as for a daemon's directory. A user who
/// can change `dir` could put their own CA there, and then run tasks as root. If the checks pass
/// but `dir` or a parent is group-writable or belongs to another non-root user, returns the first
/// such directory.
pub(crate) fn check_directory(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    create_and_check(dir, create_owner_writable).map_err(|error| match error {
        DirectoryError::Io(error) => write_failure(dir, &error),
        DirectoryError::Owner { path, .. } | DirectoryError::WorldWritable(path) => {
            Failure::new(replaceable_message(&path)).hint("choose another directory with --dir DIR")
        }
    })
}

/// Returns the message for a path that other users can change.
pub(crate) fn replaceable_message(path: &Path) -> String {
    format!("other users can change '{}', so they could replace the certificates", path.display())
}

/// Issues a certificate for `principal`, after creating the CA if `dir` has no CA yet. Returns the
/// paths of the files.
pub(crate) fn issue(
    dir: &Path,
    principal: &str,
    host: &[String],
    days: i64,
) -> Result<IdentityFlags, Failure> {
    fs::create_dir_all(dir).map_err(|error| write_failure(dir, &error))?;
    // A key without its certificate must not be overwritten.
    let has_authority = dir.join("ca.pem").exists() || dir.join("ca-key.pem").exists();
    let authority = if has_authority { load_authority(dir)? } else { create_authority(dir)? };

    let certificate_error = |error| Failure::from_error("could not create the certificate", &error);
    let certified = Certified { principal: principal.to_owned(), hosts: host.to_vec() };
    let lifetime = Duration::from_hours(24 * days.unsigned_abs());
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(certificate_error)?;
    let certificate = authority.sign(certified, &key, lifetime).map_err(certificate_error)?;

    let path = |name: &str| dir.join(name);
    let tls_cert = path(&format!("{principal}.pem"));
    let tls_key = path(&format!("{principal}-key.pem"));
    write_file(&tls_key, &key.serialize_pem())?;
    write_file(&tls_cert, &certificate)?;

    Ok(IdentityFlags {
        tls_ca: Some(path("ca.pem")),
        tls_cert: Some(tls_cert),
        tls_key: Some(tls_key),
        ..IdentityFlags::default()
    })
}

/// Loads the existing CA from `dir`.
fn load_authority(dir: &Path) -> Result<Ca, Failure> {
    let read = |name: &str| {
        let path = dir.join(name);
        fs::read_to_string(&path).map_err(|error| {
            Failure::from_error(format!("could not read {}", path.display()), &error)
                .hint("set --dir to the directory that contains ca.pem and ca-key.pem")
        })
    };
    let issuer = Ca::from_pem(read("ca.pem")?, &read("ca-key.pem")?);
    issuer.map_err(|error| Failure::from_error("invalid ca.pem or ca-key.pem", &error))
}

fn create_authority(dir: &Path) -> Result<Ca, Failure> {
    let authority_error =
        |error| Failure::from_error("could not create the certificate authority", &error);
    let authority = Ca::generate().map_err(authority_error)?;
    write_file(&dir.join("ca-key.pem"), &authority.key_pem())?;
    write_file(&dir.join("ca.pem"), authority.certificate_pem())?;
    Ok(authority)
}

/// Writes a file atomically. Key files are readable only by their owner.
fn write_file(path: &Path, text: &str) -> Result<(), Failure> {
    let is_key = path.to_string_lossy().ends_with("-key.pem");
    let mode = if is_key { 0o600 } else { 0o644 };
    let write_atomically = || {
        let mut draft = Draft::at(&path.with_extension("new"), mode)?;
        draft.write_all(text.as_bytes())?;
        draft.commit(path)
    };
    write_atomically().map_err(|error| write_failure(path, &error))
}

fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::from_error(format!("could not write {}", path.display()), error)
        .hint("choose another directory with --dir DIR")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_must_be_valid_file_name() {
        for good in ["master", "ops@example.org", "a_b-1"] {
            assert_eq!(principal(good).as_deref(), Ok(good));
        }
        for bad in ["", "ca", "ca-key", "../x", "a/b", ".hidden", "a b"] {
            principal(bad).expect_err(bad);
        }
    }

    #[test]
    fn keeps_a_ca_key_whose_certificate_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("ca-key.pem");
        fs::write(&key, "precious").unwrap();

        issue(directory.path(), "agent", &[], 1).unwrap_err();
        assert_eq!(fs::read_to_string(key).unwrap(), "precious");
    }
}
