//! The suite `alerts`: outages that must last for minutes before Mezzo or Prometheus reports them.

mod cluster_checks;
mod outages;
mod prometheus;
mod receivers;
mod routes;
