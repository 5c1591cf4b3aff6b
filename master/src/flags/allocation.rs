//! Allocator flags.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, Sorter};
use mezzo_proto::v1;
use mezzo_types::{Quantities, Resources, format_duration, parse_duration};

/// Order in which sibling roles or frameworks get offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum SortOrder {
    /// Smallest weighted dominant share first.
    #[default]
    Drf,
    /// Random order, in proportion to the weights.
    Random,
    /// Highest weight first.
    Priority,
}

impl From<SortOrder> for Sorter {
    fn from(order: SortOrder) -> Self {
        match order {
            SortOrder::Drf => Sorter::Fair,
            SortOrder::Random => Sorter::Random,
            SortOrder::Priority => Sorter::Priority,
        }
    }
}

/// Flags of `mezzo master` about the allocator.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Allocation")]
pub struct AllocationFlags {
    /// Order in which sibling roles get offers.
    #[arg(long, alias = "role_sorter", value_enum, default_value_t = SortOrder::Drf)]
    pub role_sorter: SortOrder,

    /// Order in which the frameworks of a role get offers. Without the weights of an
    /// --allocation-policy, priority behaves like drf.
    #[arg(long, alias = "framework_sorter", value_enum, default_value_t = SortOrder::Drf)]
    pub framework_sorter: SortOrder,

    /// Socket of a plugin that sets the weights of roles and frameworks, and restricts roles to
    /// certain agents.
    #[arg(long, value_name = "unix:///PATH", value_parser = mezzo_plugins::socket_flag)]
    pub allocation_policy: Option<PathBuf>,

    /// Resources to exclude from fair sharing, such as gpus.
    #[arg(
        long,
        alias = "fair_sharing_excluded_resource_names",
        value_name = "NAME,…",
        value_delimiter = ','
    )]
    pub fair_sharing_excluded_resource_names: Vec<String>,

    /// Minimum size of an offer, as a list of alternatives. An offer must contain the resources of
    /// at least one alternative. A framework can override the list for its roles.
    #[arg(long, alias = "min_allocatable_resources", value_name = "RESOURCES|…", default_value = "cpus:0.01|mem:32", value_parser = alternatives)]
    pub min_allocatable_resources: Alternatives,

    /// Offer agents that have GPUs only to frameworks with the capability GPU_RESOURCES.
    #[arg(long, alias = "filter_gpu_resources", num_args = 0..=1, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub filter_gpu_resources: bool,

    /// Time over which events are batched into one allocation. The first event after an idle period
    /// is handled immediately.
    #[arg(long, alias = "allocation_interval", default_value = "5ms", value_name = "TIME", value_parser = parse_duration)]
    pub allocation_interval: Duration,

    /// Time after which the master makes room for a large waiting task that may preempt: it stops
    /// offering one agent until enough resources are free there. 0secs disables this.
    #[arg(long, alias = "hold_back", default_value = "30secs", value_name = "TIME", value_parser = parse_duration)]
    pub hold_back: Duration,

    /// Time that a framework waits for an offer that fits its task before it may preempt tasks of
    /// preemptible roles. Its role must be below its guarantee or have priority. 0secs disables
    /// preemption.
    #[arg(long, default_value = "0secs", value_name = "TIME", value_parser = parse_duration)]
    pub preempt_after: Duration,

    /// Time after which the master rescinds an unanswered offer if it fits a task for which another
    /// framework waits. 0secs disables this.
    #[arg(long, default_value = "5secs", value_name = "TIME", value_parser = parse_duration)]
    pub rescind_after: Duration,
}

/// The value of `--min-allocatable-resources`: a list of resource amounts. An offer must contain at
/// least one of these amounts.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Alternatives(Vec<Quantities>);

impl AllocationFlags {
    pub(crate) fn config(&self) -> AllocatorConfig {
        AllocatorConfig {
            roles: self.role_sorter.into(),
            frameworks: self.framework_sorter.into(),
            coalesce: self.allocation_interval,
            min_allocatable: self.min_allocatable_resources.0.clone(),
            filter_gpu_resources: self.filter_gpu_resources,
            excluded_from_shares: BTreeSet::from_iter(
                self.fair_sharing_excluded_resource_names.clone(),
            ),
            hold_back_after: Some(self.hold_back).filter(|time| !time.is_zero()),
            preempt_after: Some(self.preempt_after).filter(|time| !time.is_zero()),
            rescind_after: Some(self.rescind_after).filter(|time| !time.is_zero()),
            ..AllocatorConfig::default()
        }
    }

    /// Returns the flags for GET_FLAGS.
    pub(crate) fn flag_values(&self) -> Vec<v1::Flag> {
        let alternatives = self.min_allocatable_resources.0.iter();
        let alternatives = alternatives.map(|minimum| minimum.to_string().replace("; ", ";"));
        let order = |order: SortOrder| format!("{order:?}").to_lowercase();
        let values = [
            ("role_sorter", order(self.role_sorter)),
            ("framework_sorter", order(self.framework_sorter)),
            (
                "fair_sharing_excluded_resource_names",
                self.fair_sharing_excluded_resource_names.join(","),
            ),
            ("min_allocatable_resources", alternatives.collect::<Vec<_>>().join("|")),
            ("filter_gpu_resources", self.filter_gpu_resources.to_string()),
            ("allocation_interval", format_duration(self.allocation_interval)),
            ("hold_back", format_duration(self.hold_back)),
            ("preempt_after", format_duration(self.preempt_after)),
            ("rescind_after", format_duration(self.rescind_after)),
        ];

        let flag =
            |(name, value): (&str, String)| v1::Flag { name: name.to_owned(), value: Some(value) };
        let policy = self
            .allocation_policy
            .as_ref()
            .map(|socket| ("allocation_policy", format!("unix://{}", socket.display())));
        values.into_iter().chain(policy).map(flag).collect()
    }
}

fn alternatives(text: &str) -> Result<Alternatives, String> {
    let parse = |part: &str| {
        let resources = Resources::parse(part, "*").map_err(|error| error.to_string())?;
        let amounts = resources.quantities();
        if amounts.is_empty() {
            return Err(format!("`{part}` must contain a scalar resource, such as cpus:0.01"));
        }
        Ok(amounts)
    };

    if text.trim().is_empty() {
        return Ok(Alternatives::default());
    }
    text.split('|').map(parse).collect::<Result<_, _>>().map(Alternatives)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_min_allocatable_resources_like_mesos() {
        let parsed = alternatives("cpus:0.01|mem:32;disk:1").expect("valid");
        let texts = Vec::from_iter(parsed.0.iter().map(ToString::to_string));
        assert_eq!(texts, ["cpus:0.01", "disk:1; mem:32"]);
        assert_eq!(
            alternatives(""),
            Ok(Alternatives::default()),
            "an empty value should set no minimum"
        );
        for bad in ["cpus", "cpus:1|", "ports:[1-2]"] {
            alternatives(bad).expect_err(bad);
        }
    }

    #[test]
    fn defaults_are_those_of_the_allocator() {
        let flags = crate::flags::Flags::from_args(&[]).allocation;
        assert_eq!(flags.config(), AllocatorConfig::default());

        let flags = crate::flags::Flags::from_args(&[
            "--role_sorter=random",
            "--filter-gpu-resources=false",
            "--hold_back=0secs",
            "--rescind-after=0secs",
            "--fair_sharing_excluded_resource_names=gpus,slots",
        ]);
        let config = flags.allocation.config();
        assert_eq!((config.roles, config.frameworks), (Sorter::Random, Sorter::Fair));
        assert_eq!((config.filter_gpu_resources, config.hold_back_after), (false, None));
        assert_eq!(config.rescind_after, None);
        assert_eq!(config.excluded_from_shares.len(), 2);
    }
}
