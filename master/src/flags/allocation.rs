//! What an operator sets of how offers are made.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, Sorter};
use mezzo_proto::v1;
use mezzo_types::{Quantities, Resources, format_duration};

/// Who among siblings is offered resources first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Order {
    /// Whoever has the smallest dominant share over its weight.
    #[default]
    Drf,
    /// Whoever chance names, each as often as its weight says.
    Random,
    /// Whoever has the greatest weight, always.
    Priority,
}

impl From<Order> for Sorter {
    fn from(order: Order) -> Self {
        match order {
            Order::Drf => Sorter::Fair,
            Order::Random => Sorter::Random,
            Order::Priority => Sorter::Priority,
        }
    }
}

/// Flags of `mezzo master` about the allocator.
#[derive(Debug, Clone, clap::Args)]
pub struct AllocationFlags {
    /// Which role is offered resources first, among those of one parent.
    #[arg(long, alias = "role_sorter", value_enum, default_value_t = Order::Drf)]
    pub role_sorter: Order,

    /// Which framework of a role is offered resources first. Frameworks have no weights: by priority is by share.
    #[arg(long, alias = "framework_sorter", value_enum, default_value_t = Order::Drf)]
    pub framework_sorter: Order,

    /// Resources that do not count for shares, such as gpus.
    #[arg(
        long,
        alias = "fair_sharing_excluded_resource_names",
        value_name = "NAME,…",
        value_delimiter = ','
    )]
    pub fair_sharing_excluded_resource_names: Vec<String>,

    /// An offer holds one of these alternatives at least; a framework may say otherwise for its roles.
    #[arg(long, alias = "min_allocatable_resources", value_name = "RESOURCES|…", default_value = "cpus:0.01|mem:32", value_parser = alternatives)]
    pub min_allocatable_resources: Alternatives,

    /// Offer agents that have GPUs only to frameworks with the capability GPU_RESOURCES.
    #[arg(long, alias = "filter_gpu_resources", num_args = 0..=1, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub filter_gpu_resources: bool,

    /// The first event after a quiet time is answered at once; what follows waits so long for its neighbours.
    #[arg(long, alias = "allocation_interval", default_value = "5ms", value_parser = crate::flags::duration)]
    pub allocation_interval: Duration,

    /// A framework whose offers must have a minimum of its own waits so long for one; then an agent is kept for it until so
    /// much is free there. 0secs: never.
    #[arg(long, alias = "hold_back", default_value = "30secs", value_parser = crate::flags::duration)]
    pub hold_back: Duration,
}

/// Amounts of which one suffices.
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
            hold_back: Some(self.hold_back).filter(|time| !time.is_zero()),
            ..AllocatorConfig::default()
        }
    }

    /// As GET_FLAGS tells them.
    pub(crate) fn told(&self) -> Vec<v1::Flag> {
        let alternatives = self.min_allocatable_resources.0.iter();
        let alternatives = alternatives.map(|least| least.to_string().replace("; ", ";"));
        let order = |order: Order| format!("{order:?}").to_lowercase();
        let all = [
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
        ];
        let flag =
            |(name, value): (&str, String)| v1::Flag { name: name.to_owned(), value: Some(value) };
        all.into_iter().map(flag).collect()
    }
}

fn alternatives(text: &str) -> Result<Alternatives, String> {
    let read = |part: &str| {
        let resources = Resources::parse(part, "*").map_err(|error| error.to_string())?;
        let amounts = resources.quantities();
        if amounts.is_empty() {
            return Err(format!("`{part}` has no amount of anything, such as cpus:0.01"));
        }
        Ok(amounts)
    };
    if text.trim().is_empty() {
        return Ok(Alternatives::default());
    }
    text.split('|').map(read).collect::<Result<_, _>>().map(Alternatives)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_an_offer_is_read_as_mesos_does() {
        let read = alternatives("cpus:0.01|mem:32;disk:1").expect("valid");
        let texts = Vec::from_iter(read.0.iter().map(ToString::to_string));
        assert_eq!(texts, ["cpus:0.01", "disk:1; mem:32"]);
        assert_eq!(alternatives(""), Ok(Alternatives::default()), "anything is worth an offer");
        for bad in ["cpus", "cpus:1|", "ports:[1-2]"] {
            alternatives(bad).expect_err(bad);
        }
    }

    #[test]
    fn defaults_are_those_of_the_allocator() {
        let flags = crate::flags::Flags::of(&[]).allocation;
        assert_eq!(flags.config(), AllocatorConfig::default());
        let flags = crate::flags::Flags::of(&[
            "--role_sorter=random",
            "--filter-gpu-resources=false",
            "--hold_back=0secs",
            "--fair_sharing_excluded_resource_names=gpus,slots",
        ]);
        let config = flags.allocation.config();
        assert_eq!((config.roles, config.frameworks), (Sorter::Random, Sorter::Fair));
        assert_eq!((config.filter_gpu_resources, config.hold_back), (false, None));
        assert_eq!(config.excluded_from_shares.len(), 2);
    }
}
