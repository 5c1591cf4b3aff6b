//! The flags for `mezzo.autoscale`.

use std::time::Duration;

use mezzo_apps_model::{AutoscaleFields, LoadMetric, Patch, Seconds, TargetFields};
use mezzo_types::parse_seconds;

use super::Draft;
use crate::output::failure::warn;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Autoscaling")]
pub(super) struct AutoscaleFlags {
    /// Range in which the number of instances follows the load, or `off` to keep the current
    /// number. With a minimum of 0, an idle app sleeps until a routed request arrives.
    #[arg(long, value_name = "MIN-MAX", value_parser = parse_bounds)]
    autoscale: Option<Bounds>,

    /// Load per instance to aim at: cpu=70% (of --cpus), concurrency=10 (open requests) or
    /// run-queue-delay=20% (of the time); may be repeated, and replaces all earlier targets.
    #[arg(long, value_name = "METRIC=VALUE", value_parser = parse_target)]
    target: Vec<(LoadMetric, f64)>,

    /// Time without a request after which an app with a minimum of 0 sleeps [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    idle_after: Option<Duration>,

    /// Time for which an instance must be unneeded before it stops [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    scale_down_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
enum Bounds {
    Range { min: u32, max: u32 },
    Off,
}

impl AutoscaleFlags {
    pub(super) fn write(&self, draft: &mut Draft) {
        let has_settings =
            !self.target.is_empty() || self.idle_after.or(self.scale_down_after).is_some();
        let mut fields = AutoscaleFields {
            target: self.targets(),
            scale_down_after: self.scale_down_after.map(Seconds),
            ..AutoscaleFields::default()
        };

        match self.autoscale {
            Some(Bounds::Range { min, max }) => {
                fields.min = Some(min);
                fields.max = Some(max);
                if min > 0 {
                    fields.idle_after = Patch::Remove;
                }
            }
            Some(Bounds::Off) => {
                draft.changes.mezzo.autoscale = Patch::Remove;
                if has_settings {
                    warn("with `--autoscale off`, the other autoscaling flags have no effect");
                }
                return;
            }
            None if !has_settings => return,
            None if draft.has_stored_autoscaling() => {}
            None => warn("the autoscaling flags need `--autoscale MIN-MAX`"),
        }

        if let Some(time) = self.idle_after {
            fields.idle_after = Patch::Set(Seconds(time));
        }
        draft.changes.mezzo.autoscale = Patch::Set(fields);
    }

    fn targets(&self) -> TargetFields {
        if self.target.is_empty() {
            return TargetFields::default();
        }

        let target = |metric| match self.target.iter().rfind(|(named, _)| *named == metric) {
            Some((_, value)) => Patch::Set(*value),
            None => Patch::Remove,
        };
        TargetFields {
            cpu: target(LoadMetric::Cpu),
            concurrency: target(LoadMetric::Concurrency),
            run_queue_delay: target(LoadMetric::RunQueueDelay),
        }
    }
}

fn parse_bounds(text: &str) -> Result<Bounds, &'static str> {
    if text == "off" {
        return Ok(Bounds::Off);
    }
    match text.split_once('-').map(|(min, max)| (min.parse(), max.parse())) {
        Some((Ok(min), Ok(max))) => Ok(Bounds::Range { min, max }),
        _ => Err("must be a range such as 2-10, or 'off'"),
    }
}

fn parse_target(text: &str) -> Result<(LoadMetric, f64), &'static str> {
    let parse = |metric: LoadMetric| {
        let number = text.strip_prefix(&format!("{metric}="))?.strip_suffix(metric.unit())?;
        Some((metric, number.parse().ok().filter(|value: &f64| value.is_finite())?))
    };
    let target = LoadMetric::ALL.into_iter().find_map(parse);
    target.ok_or("use the form cpu=70%, concurrency=10 or run-queue-delay=20%")
}

#[cfg(test)]
mod tests {
    use crate::app::flags::fixture::define;

    #[test]
    fn new_bounds_keep_the_removal_of_another_setting() {
        let line = "--image a --autoscale 1-2 --target cpu=70% --scale-down-after 1m";
        let old = define(None, line).unwrap();

        let line = "--autoscale 1-3 --unset mezzo.autoscale.scaleDownAfter";
        let new = define(Some(old), line).unwrap();

        let expected = define(None, "--image a --autoscale 1-3 --target cpu=70%").unwrap();
        assert_eq!(new.mezzo.autoscale, expected.mezzo.autoscale);
    }
}
