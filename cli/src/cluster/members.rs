//! `mezzo cluster ls` and `mezzo cluster rm`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_apps_model::Timestamp;
use mezzo_enrollment::{Client, EnrollmentError, Holder, Machine, Member, Purpose};
use mezzo_health::seconds;
use mezzo_sdk::v1::AgentId;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Away;
use serde::Serialize;

use super::sole_copies;
use super::{client, now};
use crate::arguments::Global;
use crate::client::find;
use crate::cluster::masters;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;
use crate::output::quantity::age;
use crate::output::{self, Format, Row};

const LIST_HINT: &str = "`mezzo cluster ls` lists the machines and their addresses";

/// The JSON form of a machine.
#[derive(Serialize)]
struct MachineRow {
    name: String,
    /// One or more of `master`, `agent` and `router`, separated by commas.
    kind: String,
    /// The names and addresses in the machine's certificates, separated by commas.
    hosts: String,
    joined_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    joined: u64,
}

impl From<Member> for MachineRow {
    fn from(member: Member) -> Self {
        let kinds = member.keys.keys().filter_map(|holder| match holder {
            Holder::Master => Some("master"),
            Holder::Agent => Some("agent"),
            Holder::Router => Some("router"),
            _ => None,
        });
        let kind = Vec::from_iter(kinds).join(",");
        let Machine { name, hosts } = member.machine;
        let joined_at = output::json::time(member.joined as f64);
        Self { name, kind, hosts: hosts.join(","), joined_at, joined: member.joined }
    }
}

impl Row for MachineRow {
    const HEADINGS: &'static [&'static str] = &["NAME", "KIND", "AGE", "HOSTS"];

    fn cells(&self) -> Vec<String> {
        let age = age(now() - self.joined as f64);
        vec![self.name.clone(), self.kind.clone(), age, self.hosts.clone()]
    }
}

pub(super) async fn list(global: &Global) -> Result<(), Failure> {
    let members = client(global)?.machines().await?;
    let mut rows = Vec::from_iter(members.into_iter().map(MachineRow::from));
    if global.output == Format::Table {
        // Only agents report the names of their machines.
        let machines = Machines::fetch(global).await;
        for row in rows.iter_mut().filter(|row| row.kind.contains("agent")) {
            machines.rename(&mut row.name);
        }
    }
    output::print(global.output, &rows)
}

pub(super) async fn remove(
    global: &Global,
    name: &str,
    force: bool,
    by_hostname: bool,
) -> Result<(), Failure> {
    let client = client(global)?;
    let members = client.machines().await?;
    let tokens = client.tokens().await?;
    let Some(member) = find_member(global, &members, name).await? else {
        if !force {
            return Err(not_found(name));
        }
        return remove_unlisted(global, &client, name, by_hostname).await;
    };

    if is_agent(member) {
        check_data(global, member, force).await?;
    }

    if member.is_master() {
        move_leadership(global, member).await?;
    }
    // After the lock-out, the agent could no longer be told to end its tasks.
    if is_agent(member) {
        mark_gone(global, member).await?;
    }
    client.remove_machine(&member.machine.name).await?;
    note(&format!("machine {name} is removed and locked out"));

    if member.keys.contains_key(&Holder::Router) {
        warn(
            "its router keeps serving its last routes, and has the keys of their certificates; take the machine out of your DNS records, and run `mezzo cluster reset` there",
        );
    }
    if member.is_master() {
        warn(
            "the machine still has the key of the cluster's certificate authority; run `mezzo cluster reset` there, which first lists what it deletes",
        );
    } else if is_agent(member) && tokens.iter().any(|token| token.purpose == Purpose::Agent) {
        warn(
            "the machine can join again with a token for agents that is still valid; see `mezzo cluster token ls`",
        );
    }
    Ok(())
}

async fn find_member<'m>(
    global: &Global,
    members: &'m [Member],
    name: &str,
) -> Result<Option<&'m Member>, Failure> {
    let member_at = |host: &str| members.iter().find(|member| has_name(member, host));
    if let Some(member) = member_at(name) {
        return Ok(Some(member));
    }

    let master = global.connect().await?;
    let all = master.agents().await?;
    let gone = find::gone_agents_on(&all, name);
    if gone.is_empty() || find::agent_on(&all, name)?.is_some() {
        let host = find::host(&master, name, |host| member_at(host).is_some()).await?;
        let Some(member) = host.as_deref().and_then(member_at) else { return Ok(None) };
        check_reported_name(global, member, name).await?;
        return Ok(Some(member));
    }

    let mut former = BTreeMap::new();
    for agent in gone {
        if let Some(member) = member_at(&agent.agent_info.hostname)
            && has_lost(global, member, agent).await?
        {
            former.insert(&member.machine.name, member);
        }
    }
    if former.len() > 1 {
        let listed = Vec::from_iter(former.into_keys().map(String::as_str)).join(", ");
        return Err(Failure::new(format!("several machines had the name {name:?}: {listed}"))
            .hint("use one of these addresses"));
    }
    Ok(former.into_values().next())
}

/// Locks out a machine that has joined after the backup from which the masters were restored.
async fn remove_unlisted(
    global: &Global,
    client: &Client,
    name: &str,
    by_hostname: bool,
) -> Result<(), Failure> {
    let all = global.connect().await?.agents().await?;
    let host = if by_hostname { name } else { joined_host(&all, name)? };
    client.lock_out_machine(host).await.map_err(|error| match error {
        EnrollmentError::Refused { .. } if !error.is_temporary() => not_found(name),
        _ => error.into(),
    })?;

    note(&format!("the masters now refuse the certificates of any machine that joined as {host}"));
    warn(&format!(
        "the restored backup lacks {host}, so the masters cannot confirm that a machine joined as \
         {host}; a machine that joined with another address or --hostname keeps its access"
    ));
    warn(
        "the machine's tasks keep running; run `mezzo cluster reset` there, and \
         `mezzo mark-agent-gone` here",
    );
    Ok(())
}

/// Returns the host in the principals of the unlisted machine `name`. That is the host with which
/// its agent registers, and by default its address.
fn joined_host<'a>(all: &'a GetAgents, name: &'a str) -> Result<&'a str, Failure> {
    let with_host = find::known_agents(all).find(|agent| agent.hostname.eq_ignore_ascii_case(name));
    if let Some(agent) = with_host.or(find::agent_on(all, name)?) {
        return Ok(&agent.hostname);
    }

    if name.parse::<IpAddr>().is_err() {
        return Err(not_found(name).hint(format!(
            "{LIST_HINT}; for a machine that a restored backup lacks, pass the address with which \
             it joined, or its --hostname and --by-hostname"
        )));
    }
    Ok(name)
}

fn not_found(name: &str) -> Failure {
    Failure::new(format!("machine {name:?} was not found")).hint(LIST_HINT)
}

/// Returns whether the gone `agent` ran on `member`, and not on an earlier machine at its address.
async fn has_lost(global: &Global, member: &Member, agent: &Away) -> Result<bool, Failure> {
    let was_member = agent.since.is_some_and(|gone| member.joined as f64 <= seconds(gone));
    Ok(is_agent(member) && was_member && agents_of(global, member).await?.is_empty())
}

/// Hands the leadership over if `member` leads.
async fn move_leadership(global: &Global, member: &Member) -> Result<(), Failure> {
    let masters = global.connect().await?.masters().await?.masters;
    let leader = masters.iter().find(|master| master.leads);
    match leader.and_then(|leader| leader.address.rsplit_once(':')) {
        Some((host, _)) if has_name(member, host) => masters::hand_over(global, None).await,
        _ => Ok(()),
    }
}

/// Refuses a `name` that has led to `member` through the old address of another machine's agent.
async fn check_reported_name(global: &Global, member: &Member, name: &str) -> Result<(), Failure> {
    let all = global.connect().await?.agents().await?;
    let Some(agent) = find::agent_on(&all, name)? else { return Ok(()) };
    let own = agents_of(global, member).await?;
    if agent.id.as_ref().is_some_and(|id| own.contains(id)) {
        return Ok(());
    }

    Err(Failure::new(format!("machine {name:?} no longer has the address {}", agent.hostname))
        .hint("pass its new address; `mezzo cluster ls` lists the machines"))
}

async fn check_data(global: &Global, member: &Member, force: bool) -> Result<(), Failure> {
    let master = global.connect().await?;
    for id in agents_of(global, member).await? {
        sole_copies::confirm_loss(global, &master, &id, force).await?;
    }
    Ok(())
}

async fn mark_gone(global: &Global, member: &Member) -> Result<(), Failure> {
    let master = global.connect().await?;
    for id in agents_of(global, member).await? {
        master.mark_agent_gone(id).await?;
    }
    Ok(())
}

async fn agents_of(global: &Global, member: &Member) -> Result<Vec<AgentId>, Failure> {
    let ids = client(global)?.agents_of(&member.machine.name).await?;
    Ok(ids.into_iter().map(|value| AgentId { value }).collect())
}

fn is_agent(member: &Member) -> bool {
    member.keys.contains_key(&Holder::Agent)
}

fn has_name(member: &Member, name: &str) -> bool {
    Machine::canonical_host(name)
        .is_ok_and(|name| member.machine.all_names().any(|own| *own == name))
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::AgentInfo;
    use mezzo_sdk::v1::master::response::get_agents::Agent;

    use super::*;

    #[test]
    fn unlisted_machine_needs_an_address_or_a_known_agent() {
        let agent_info = AgentInfo {
            hostname: "db.example.org".to_owned(),
            machine_name: Some("a2".to_owned()),
            ..AgentInfo::default()
        };
        let agents = vec![Agent { agent_info, ..Agent::default() }];
        let all = GetAgents { agents, ..GetAgents::default() };

        for name in ["a2", "db.example.org"] {
            assert_eq!(joined_host(&all, name).ok(), Some("db.example.org"), "{name}");
        }
        assert_eq!(joined_host(&all, "10.0.0.3").ok(), Some("10.0.0.3"));
        assert!(joined_host(&all, "a3").is_err());
    }
}
