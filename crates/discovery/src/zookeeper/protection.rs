//! Restricts changes of the masters' path to ZooKeeper clients that know the password, and verifies
//! that restriction.
//!
//! This relies on a ZooKeeper that enforces ACLs and uses SHA-1 digests. Releases before 3.4.14 and
//! 3.5.5 show the password's hash to every reader, who can then forge a master's znode.
//!
//! Only agents without a certificate verify the masters in ZooKeeper; frameworks and the `mezzo`
//! commands do not. With `--insecure`, write access to the path is root access to the agent. Keep a
//! URL with a password in a private file (`--master file:///PATH`), and do not give the password to
//! frameworks.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Error, Permission, Stat};

use crate::announcement::NodeName;
use crate::zookeeper_url::ZooKeeperUrl;

/// Name of a persistent child znode that keeps an attacker from replacing the masters' path while
/// no master runs. Without a child, anyone could delete the path: the ACL of a znode's parent
/// controls deletion, and ZooKeeper's root is open to anyone by default. Mesos creates a child of
/// the same name, so Mesos clients skip it.
const ANCHOR: &str = "log_replicas";

/// Returns the ACL for new znodes, the same as in Mesos. If the ZooKeeper URL has credentials,
/// anyone can read the znode but only its creator can change it. Without credentials, anyone has
/// full access.
pub(super) fn acl(url: &ZooKeeperUrl) -> Vec<Acl> {
    match url.user() {
        None => Acls::anyone_all().to_vec(),
        Some(_) => [&*Acls::anyone_read(), &*Acls::creator_all()].concat(),
    }
}

/// Restricts the ACL of the masters' path if anyone may change the path, and creates the `ANCHOR`
/// child. The path must exist, and `url` must have credentials.
pub(super) async fn protect(client: &Client, url: &ZooKeeperUrl) -> Result<(), Error> {
    let (entries, _) = client.get_acl(url.path()).await?;
    if entries.iter().any(lets_anyone_change) {
        restrict(client, url).await?;
    }
    let anchor = format!("{}/{ANCHOR}", url.path());
    let acl = acl(url);
    let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
    match client.create(&anchor, &[], &options).await {
        Ok(_) | Err(Error::NodeExists) => Ok(()),
        Err(error) => Err(error),
    }
}

fn lets_anyone_change(entry: &Acl) -> bool {
    *entry.auth_id() == AuthId::anyone() && allows_changes(entry)
}

fn allows_changes(entry: &Acl) -> bool {
    !Permission::READ.has(entry.permission())
}

/// Replaces the ACL of a path that anyone may change.
async fn restrict(client: &Client, url: &ZooKeeperUrl) -> Result<(), Error> {
    match client.set_acl(url.path(), &acl(url), None).await {
        Ok(_) => tracing::warn!(
            zookeeper = %url,
            "restricted the ACL of the masters' path in ZooKeeper, because anyone could change \
             that path; changes now need the password in --zk"
        ),
        // This master may not change the ACL. Return `Ok`, so that it still creates its znode.
        // Otherwise clients would find only the znodes of an attacker.
        Err(Error::NoAuth) => {
            tracing::error!(
                zookeeper = %url,
                "anyone can change the masters' path in ZooKeeper and pose as the leader, and this \
                 master may not change the ACL; restrict the path with `setAcl` in zkCli.sh, or use \
                 a new path in --zk"
            );
            return Ok(());
        }
        Err(error) => return Err(error),
    }

    // Delete the existing znodes, because anyone may have created them. Masters that know the
    // password recreate theirs.
    let names = client.list_children(url.path()).await?;
    for name in names.iter().filter(|name| *name == ANCHOR || NodeName::parse(name).is_some()) {
        match client.delete(&format!("{}/{name}", url.path()), None).await {
            // Ignore `NotEmpty`: a znode with children is persistent, so it does not count as a
            // master.
            Ok(()) | Err(Error::NoNode | Error::NotEmpty) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns whether only the password of `url` can change the masters' path and the master's znode
/// at `path`. `stat_at_read` is the znode's metadata from the time when its content was read.
///
/// Returns false if `url` has no password. Without a password, the client cannot tell the masters'
/// ACL from the ACL of an attacker who has locked the path with another password, because ZooKeeper
/// hides the password hashes in ACLs. The parents of the path need no check: an attacker who
/// replaces the path does not know the hash of the masters' password, and so cannot create the
/// expected ACL.
pub(super) async fn verify(
    client: &Client,
    url: &ZooKeeperUrl,
    path: &str,
    stat_at_read: &Stat,
) -> Result<bool, Error> {
    let Some(owner) = auth_id(url) else { return Ok(false) };
    match tokio::try_join!(client.get_acl(url.path()), client.get_acl(path)) {
        Ok(((path_acl, _), (znode_acl, stat))) => {
            let is_unchanged = stat.mzxid == stat_at_read.mzxid;
            Ok(is_unchanged && is_owned_by(&path_acl, &owner) && is_owned_by(&znode_acl, &owner))
        }
        Err(Error::NoNode | Error::NoAuth) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the id under which ZooKeeper lists the credentials of `url` in an ACL.
fn auth_id(url: &ZooKeeperUrl) -> Option<AuthId> {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, url.digest()?.as_bytes());
    Some(AuthId::new("digest", &format!("{}:{}", url.user()?, STANDARD.encode(hash))))
}

/// Returns whether an ACL allows changes by `owner` alone. A read-only ACL does not count, because
/// anyone can create such an ACL.
fn is_owned_by(entries: &[Acl], owner: &AuthId) -> bool {
    let mut writers = entries.iter().filter(|entry| allows_changes(entry)).peekable();
    writers.peek().is_some() && writers.all(|entry| entry.auth_id() == owner)
}
