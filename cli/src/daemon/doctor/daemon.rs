//! Checks one daemon. All connections use that daemon's identity.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use mezzo_access::{SchedulerKind, ValidCertificate};
use mezzo_agent::{advertised_ip, local_ip};
use mezzo_health::agents::agent_state;
use mezzo_health::{Check, Finding, Level};
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::{ConnectError, Identity, IdentityFlags, Master, OperatorError, Transport};
use tokio::net::TcpStream;

use super::{host, masters, peers};
use crate::arguments::Global;
use crate::daemon::router::becomes_current;
use crate::output::failure::Failure;
use crate::output::findings::{ReportFailure, in_time};
use crate::output::quantity::age;

const CERTIFICATE: Check = Check("certificate");
const PORT: Check = Check("port");
const LEADER: Check = Check("leader");
const REGISTRATION: Check = Check("registration");
const ROUTES: Check = Check("routes");

/// Time for a router that has just started to get its routes.
const ROUTES_PATIENCE: Duration = Duration::from_secs(5);

/// A certificate expires soon in the last tenth of its lifetime. Automatic renewal begins much
/// earlier.
const EXPIRY_DIVISOR: u32 = 10;

pub(super) async fn master(flags: &mezzo_master::Flags) -> Vec<Finding> {
    let mut findings = vec![port(flags.ip, flags.port).await];
    let Some(identity) = identity(&flags.identity, &[flags.identity.master_name()], &mut findings)
    else {
        return findings;
    };

    // Only a leader lists the current members. The flags may name masters that have left since.
    let mut addresses = [&*flags.initial_cluster, &flags.join].concat();
    let own = SocketAddr::new(local_ip(flags.ip), flags.port).to_string();
    addresses.retain(|address| *address != own);
    addresses.insert(0, own);

    let list = async { Ok(connect(&identity, &addresses.join(",")).await?.masters().await?) };
    findings.push(match in_time("the leader", list).await {
        Ok(list) => {
            addresses = list.masters.into_iter().map(|master| master.address).collect();
            LEADER.ok(format!("elected in term {}", list.term))
        }
        Err(failure) => LEADER.failed(Level::Error, &failure, "start a majority of the masters"),
    });

    findings.extend(masters::check(&addresses.join(","), &identity).await);
    findings
}

pub(super) async fn agent(global: &Global, flags: &mezzo_agent::Flags) -> Vec<Finding> {
    let mut findings = host::check(flags);
    findings.push(port(flags.ip, flags.port).await);

    let hostname = flags.hostname.clone().unwrap_or_else(|| advertised_ip(flags).to_string());
    let Some(identity) = identity(&global.identity, &[&hostname], &mut findings) else {
        return findings;
    };
    findings.extend(masters::check(&flags.master, &identity).await);

    let registration = in_time("the leader", registration(&identity, flags, &hostname)).await;
    findings.push(registration.unwrap_or_else(|failure| {
        REGISTRATION.failed(
            Level::Error,
            &failure,
            "check the masters with `mezzo status`, and read the agent's log",
        )
    }));

    // The check of the registration has reported a master that does not list the agents.
    let listing = async { Ok(connect(&identity, &flags.master).await?.agents().await?) };
    if let Ok(list) = in_time("the leader", listing).await {
        let others = list.agents.iter().filter(|agent| !is_at(agent, &hostname, flags.port));
        findings.extend(peers::check(others).await);
    }
    findings
}

pub(super) async fn scheduler(
    global: &Global,
    kind: &SchedulerKind,
    flags: &mezzo_scheduler_shell::Flags,
    api_port: u16,
) -> Vec<Finding> {
    let mut findings = vec![port(flags.ip, api_port).await];
    if let Some(identity) =
        identity(&global.identity, &[kind.certificate_name, &flags.host()], &mut findings)
    {
        findings.extend(masters::check(&global.master, &identity).await);
    }
    findings
}

pub(super) async fn router(global: &Global, flags: &mezzo_router_daemon::Flags) -> Vec<Finding> {
    let mut findings = Vec::new();
    for public_port in flags.http_port.iter().chain([&flags.https_port]) {
        findings.push(port(flags.ip, *public_port).await);
    }
    if let Some(identity) = identity(&global.identity, &[], &mut findings) {
        findings.extend(masters::check(&global.master, &identity).await);
    }

    let admin = SocketAddr::new(local_ip(flags.admin_ip), flags.admin_port);
    findings.push(if becomes_current(admin, ROUTES_PATIENCE).await {
        ROUTES.ok("the app scheduler confirms the routes")
    } else {
        ROUTES.error(
            "the router gets no updates from the app scheduler",
            "read the router's log, and check the scheduler with `mezzo status`",
        )
    });
    findings
}

/// Loads an identity, and adds a finding about its certificate, which needs all `names`.
fn identity(
    flags: &IdentityFlags,
    names: &[&str],
    findings: &mut Vec<Finding>,
) -> Option<Identity> {
    let identity = Identity::read(flags);
    let checked = match &identity {
        Ok(identity) => identity.check_certificate(names).map_err(|fault| Failure::of(&fault)),
        Err(error) => Err(Failure::of(error)),
    };
    findings.push(match checked {
        Ok(Some(certificate)) => expiry(&certificate),
        Ok(None) => CERTIFICATE.skipped("--tls-cert is not set"),
        Err(failure) => CERTIFICATE.failed(
            Level::Error,
            &failure,
            "run this command as root, or correct the file",
        ),
    });
    identity.ok()
}

fn expiry(ValidCertificate { names, remaining, lifetime }: &ValidCertificate) -> Finding {
    let owner = if names.is_empty() { "a client".to_owned() } else { names.join(", ") };
    let message = format!("valid for {owner}; expires in {}", age(remaining.as_secs_f64()));
    if *remaining >= *lifetime / EXPIRY_DIVISOR {
        return CERTIFICATE.ok(message);
    }
    CERTIFICATE.warning(
        message,
        "renew it with `mezzo certs`; if it should renew itself, read the daemon's log",
    )
}

async fn port(ip: IpAddr, port: u16) -> Finding {
    let address = SocketAddr::new(local_ip(ip), port);
    let failure = |error| Failure::from_error(format!("could not connect to {address}"), &error);
    let dial = async { TcpStream::connect(address).await.map_err(failure) };
    match in_time(&address.to_string(), dial).await {
        Ok(_) => PORT.ok(format!("{address} accepts connections")),
        Err(failure) => PORT.failed(
            Level::Error,
            &failure,
            "start the daemon, or read its log: `journalctl -u 'mezzo-*'`",
        ),
    }
}

/// Checks that the leader knows the agent, and can connect back to it for logs and `mezzo exec`.
async fn registration(
    identity: &Identity,
    flags: &mezzo_agent::Flags,
    hostname: &str,
) -> Result<Finding, Failure> {
    let master = connect(identity, &flags.master).await?;
    let agents = match master.agents().await {
        Err(OperatorError::Refused { code: 403, .. }) => {
            return Ok(REGISTRATION.skipped("the agent may not list agents"));
        }
        list => list?.agents,
    };

    let port = flags.port;
    let mut connected = agents.iter().filter(|agent| agent_state(agent) != "disconnected");
    let Some(agent) = connected.find(|agent| is_at(agent, hostname, port)) else {
        let message = format!("no agent at {hostname}:{port} is connected to the leader");
        return Ok(
            REGISTRATION.error(message, "start the agent; its log says why it does not register")
        );
    };

    Ok(match master.agent_over_relay(agent).await {
        None => return Err(Failure::new("lost the connection to the leader")),
        Some(Err(OperatorError::Lost { message, .. })) => REGISTRATION.error(
            format!("logs and `mezzo exec` can fail, because {message}"),
            format!(
                "open port {port} for the masters, and check the agent's --hostname and certificate"
            ),
        ),
        // A refusal comes from the agent, so it proves the connection too.
        Some(_) => {
            REGISTRATION.ok(format!("{}; the leader reaches {hostname}:{port}", agent_state(agent)))
        }
    })
}

fn is_at(Agent { agent_info, .. }: &Agent, hostname: &str, port: u16) -> bool {
    agent_info.hostname == hostname && agent_info.port() == i32::from(port)
}

async fn connect(identity: &Identity, masters: &str) -> Result<Master, Failure> {
    Master::connect_as(identity.clone(), Transport::Grpc, masters).await.map_err(
        |error| match error {
            // The check `masters` gives the cause and the remedy for each address.
            ConnectError::Unreachable { .. } => Failure::new("no master answers"),
            error => error.into(),
        },
    )
}
