//! Identifies the programs that filter forwarded packets, in order to advise the operator.

use std::collections::BTreeSet;
use std::fs;

use super::gateway::PREFIX;
use crate::nftables::Nftables;
use crate::nftables::message::{
    CHAIN_HOOK, CHAIN_NAME, CHAIN_POLICY, HOOK_NUMBER, Message, TABLE_NAME,
};

/// Maximum number of firewalls in a remedy, which must fit into the agent's report to the master.
const FIREWALLS_MAX: usize = 3;

const IPTABLES_COMMANDS: &str =
    "`iptables -I FORWARD -i mezzo+ -j ACCEPT && iptables -I FORWARD -o mezzo+ -j ACCEPT`";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Firewall {
    Ufw,
    Firewalld,
    Docker,
    Iptables,
    /// The family, the table and the name of a chain.
    Nftables(String),
}

impl Firewall {
    fn remedy(&self) -> String {
        match self {
            Self::Ufw => {
                "run `ufw route allow in on mezzo+ && ufw route allow out on mezzo+`".to_owned()
            }
            Self::Firewalld => {
                "run `firewall-cmd --permanent --zone=trusted --add-interface=mezzo+` and \
                                `firewall-cmd --reload`"
                    .to_owned()
            }
            Self::Docker => format!(
                "run {IPTABLES_COMMANDS}, and add each command to docker.service as an ExecStartPost \
                 (systemctl edit docker), because Docker sets the policy DROP after each boot"
            ),
            Self::Iptables => format!(
                "run {IPTABLES_COMMANDS}, and add both rules to the firewall's configuration, such \
                 as /etc/iptables/rules.v4"
            ),
            Self::Nftables(chain) => format!(
                "run `nft 'insert rule {chain} iifname \"mezzo*\" accept' && nft 'insert rule \
                 {chain} oifname \"mezzo*\" accept'`, and add both rules to /etc/nftables.conf"
            ),
        }
    }
}

/// Returns the steps that make the host's firewalls forward the packets of the bridge network, also
/// after a reboot.
pub(super) fn remedy() -> String {
    let chains = Nftables::open().and_then(|mut nftables| nftables.list(libc::NFT_MSG_GETCHAIN));
    let suspects = suspects(&chains.unwrap_or_default());
    Vec::from_iter(suspects.iter().take(FIREWALLS_MAX).map(Firewall::remedy))
        .join("; if that is not enough, ")
}

/// Returns the firewalls that drop by default, followed by the firewalls that may have a rule that
/// drops.
fn suspects(chains: &[Message]) -> Vec<Firewall> {
    let mut strict = BTreeSet::new();
    let mut lenient = BTreeSet::new();
    for chain in chains {
        let Some(firewall) = owner_of_forward_chain(chain, chains) else { continue };
        let drops = chain.attributes.number(CHAIN_POLICY) == Some(libc::NF_DROP as u32);
        // The chains of firewalld end with a rule that rejects.
        if drops || firewall == Firewall::Firewalld {
            strict.insert(firewall);
        } else {
            lenient.insert(firewall);
        }
    }

    if strict.is_empty() && lenient.is_empty() {
        // nftables does not show the chains of iptables-legacy.
        return vec![iptables_user(chains)];
    }
    strict.into_iter().chain(lenient).collect()
}

/// Returns `None` unless `chain` belongs to another program, and filters forwarded IPv4 packets.
fn owner_of_forward_chain(chain: &Message, chains: &[Message]) -> Option<Firewall> {
    let family = match chain.family {
        libc::NFPROTO_INET => "inet",
        libc::NFPROTO_IPV4 => "ip",
        _ => return None,
    };

    let table = chain.attributes.text(TABLE_NAME)?;
    let name = chain.attributes.text(CHAIN_NAME)?;
    let hook = chain.attributes.nested(CHAIN_HOOK)?.number(HOOK_NUMBER)?;
    if hook != libc::NF_INET_FORWARD as u32 || table.starts_with(PREFIX) {
        return None;
    }

    match (family, table, name) {
        (_, "firewalld", _) => Some(Firewall::Firewalld),
        ("ip", "filter", "FORWARD") => Some(iptables_user(chains)),
        ("ip", "mangle" | "security", "FORWARD") => None,
        _ => Some(Firewall::Nftables(format!("{family} {table} {name}"))),
    }
}

/// Returns the program that manages the chain `FORWARD` of iptables. The rules of ufw also overrule
/// Docker's policy.
fn iptables_user(chains: &[Message]) -> Firewall {
    let has_chain =
        |name| chains.iter().any(|chain| chain.attributes.text(CHAIN_NAME) == Some(name));
    let has_legacy_ufw = || {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        read("/proc/thread-self/net/ip_tables_names").lines().any(|table| table == "filter")
            && read("/etc/ufw/ufw.conf").lines().any(|line| line == "ENABLED=yes")
    };

    if has_chain("ufw-user-forward") || has_legacy_ufw() {
        Firewall::Ufw
    } else if has_chain("DOCKER-USER") {
        Firewall::Docker
    } else {
        Firewall::Iptables
    }
}
