//! Command-line flags.

use mezzo_access::IdentityFlags;

/// Flags of `mezzo-agent-simulated`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// Addresses of the masters: HOST:PORT[,HOST:PORT...]
    #[arg(long, env = "MEZZO_MASTER", default_value = "127.0.0.1:5050")]
    pub master: String,

    /// Number of agents to simulate.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub agents: u32,

    /// Number of agents that share one connection; a master allows 1024 streams per connection.
    #[arg(long, alias = "agents_per_connection", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub agents_per_connection: u32,

    /// Ask the master for no heartbeats, to measure their cost.
    #[arg(long, alias = "no_heartbeats")]
    pub no_heartbeats: bool,

    /// Resources that each agent offers.
    #[arg(long, default_value = "cpus:8;mem:16384;disk:65536;ports:[31000-32000]")]
    pub resources: String,

    /// Attributes of each agent, for example `rack:a;zone:west`.
    #[arg(long)]
    pub attributes: Option<String>,

    /// Host name prefix; each agent appends its number.
    #[arg(long, default_value = "simulated-")]
    pub hostname: String,

    #[command(flatten)]
    pub identity: IdentityFlags,
}
