//! A copy of the bridge network's table that survives `flush ruleset`.
//!
//! A flush skips the tables that a socket owns. Such a table ends with the agent, so the original
//! table exists too. A packet passes both tables, and the second pass changes nothing.
//! `docs/develop/decisions.md` has the alternatives.
//!
//! The copy needs Linux 5.12 and nft 0.9.9. Without the copy, a reload resets connections, and
//! `mezzo doctor` warns. `nft list table` cannot name the copy, and a ruleset that was saved as
//! JSON does not load while the agent runs.

use std::io;

use crate::NetworkError;
use crate::error::failed_to;
use crate::namespace::Namespace;
use crate::nftables::message::{
    Attributes, CHAIN_HOOK, CHAIN_NAME, CHAIN_POLICY, CHAIN_TYPE, Message, OWNER_FLAG, RULE_CHAIN,
    RULE_EXPRESSIONS, RULE_USER_DATA, SET_ELEMENTS, SET_ID, SET_NAME, TABLE_FLAGS, TABLE_NAME,
};
use crate::nftables::{Change, Nftables, run_script};

/// The end of the copy's name. **The space is deliberate.** The kernel rejects a whole ruleset that
/// names another socket's table, so a saved `nft list ruleset` would not load while the agent runs.
/// But `nft` reads the name without the space. It thus creates a table of its own, which ends when
/// `nft` exits.
pub(super) const SUFFIX: &str = "_owned ";

/// The attributes that define a set: name, flags, type and length of keys and of values,
/// description and user data.
const SET_DEFINITION: [u16; 8] = [SET_NAME, 3, 4, 5, 6, 7, 9, 13];

/// The copy. Dropping this value deletes the table.
pub(super) struct OwnedTable {
    nftables: Nftables,
    name: String,
}

impl OwnedTable {
    /// Creates a copy of the table `original`, which `script` and then `additions` define.
    pub(super) fn create(
        original: &str,
        script: &str,
        additions: Vec<Change>,
    ) -> Result<Self, NetworkError> {
        let name = format!("{original}{SUFFIX}");
        let mut content = Namespace::create()
            .and_then(|namespace| namespace.enter(|| Ok(rehearse(&name, script))))
            .map_err(failed_to("create a network namespace"))??;
        content.extend(additions);
        Self::load(name, &content).map_err(failed_to("create an owned nftables table"))
    }

    pub(super) fn change(&mut self, changes: &[Change]) -> io::Result<()> {
        self.nftables.change(&self.name, changes)
    }

    fn load(name: String, content: &[Change]) -> io::Result<Self> {
        let mut table = Self { nftables: Nftables::open()?, name };
        table.change(content)?;
        Ok(table)
    }
}

/// Translates `script` into the changes that create the copy. Also verifies that the installed
/// `nft` can save and load a ruleset with the copy, because the host's firewall depends on that.
/// Needs an empty network namespace.
fn rehearse(name: &str, script: &str) -> Result<Vec<Change>, NetworkError> {
    run_script(script)?;
    let content = read_ruleset().map_err(failed_to("read the nftables rules"))?;
    let unsupported = |error| NetworkError::FlushNotSurvived(Box::new(error));
    let _table = OwnedTable::load(name.to_owned(), &content)
        .map_err(failed_to("create an owned nftables table"))
        .map_err(unsupported)?;
    run_script("list ruleset\n").and_then(|saved| run_script(&saved)).map_err(unsupported)?;
    Ok(content)
}

/// Returns the changes that create an owned table with all objects of this namespace, in the order
/// of their dependencies.
fn read_ruleset() -> io::Result<Vec<Change>> {
    let mut nftables = Nftables::open()?;
    let mut content =
        vec![(libc::NFT_MSG_NEWTABLE, Attributes::new().with_number(TABLE_FLAGS, OWNER_FLAG))];

    for chain in nftables.list(libc::NFT_MSG_GETCHAIN)? {
        let chain = chain.attributes.only(&[CHAIN_NAME, CHAIN_HOOK, CHAIN_POLICY, CHAIN_TYPE]);
        content.push((libc::NFT_MSG_NEWCHAIN, chain));
    }

    for (set, id) in nftables.list(libc::NFT_MSG_GETSET)?.into_iter().zip(1..) {
        let definition = set.attributes.only(&SET_DEFINITION).with_number(SET_ID, id);
        content.push((libc::NFT_MSG_NEWSET, definition));

        let names = set.attributes.only(&[TABLE_NAME, SET_NAME]);
        for part in nftables.dump(Message::new(libc::NFT_MSG_GETSETELEM, set.family, names))? {
            if part.attributes.bytes(SET_ELEMENTS).is_some_and(|elements| !elements.is_empty()) {
                let elements = part.attributes.only(&[SET_NAME, SET_ELEMENTS]);
                content.push((libc::NFT_MSG_NEWSETELEM, elements));
            }
        }
    }

    for rule in nftables.list(libc::NFT_MSG_GETRULE)? {
        let rule = rule.attributes.only(&[RULE_CHAIN, RULE_EXPRESSIONS, RULE_USER_DATA]);
        content.push((libc::NFT_MSG_NEWRULE, rule));
    }

    Ok(content)
}
