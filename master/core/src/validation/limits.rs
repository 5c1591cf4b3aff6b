//! Validation of task resource limits, as in Mesos (`validateTaskResources` and the following
//! functions in `src/master/validation.cpp`).

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{Resources, Scalar};

use crate::refusal::{Refusal, invalid};

/// Validates `TaskInfo.limits`. Only `cpus` and `mem` can have limits, and each limit must be
/// infinity or at least the requested amount. The caller prefixes the error text with the task id.
pub(crate) fn check(
    limits: &BTreeMap<String, v1::value::Scalar>,
    requested: &Resources,
) -> Result<(), Refusal> {
    for (name, limit) in limits {
        let request = match name.as_str() {
            "cpus" => requested.cpus(),
            "mem" => requested.mem_mb(),
            _ => {
                return Err(invalid!(
                    "the task has a limit for '{name}', but only 'cpus' and 'mem' support limits"
                ));
            }
        };
        if request <= Scalar::ZERO {
            return Err(invalid!(
                "the task has a limit for '{name}' but requests no '{name}': add '{name}' to 'resources'"
            ));
        }

        if limit.value == f64::INFINITY {
            continue;
        }
        let value = Scalar::from_f64(limit.value).map_err(|_| {
            invalid!(
                "the task has a '{name}' limit of {}: the limit must be a number or Infinity",
                limit.value
            )
        })?;
        if value < request {
            return Err(invalid!(
                "the task has a '{name}' limit of {value}, which is below its request of {request}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(limits: &[(&str, f64)], expected: Result<(), &str>) {
        let scalar =
            |(name, value): &(&str, f64)| ((*name).to_owned(), v1::value::Scalar { value: *value });
        let task =
            v1::TaskInfo { limits: limits.iter().map(scalar).collect(), ..v1::TaskInfo::default() };
        let requested = "cpus:0.5;disk:10".parse::<Resources>().expect("valid");
        assert_eq!(
            super::check(&task.limits, &requested),
            expected.map_err(Refusal::invalid),
            "{limits:?}"
        );
    }

    #[test]
    fn limits_are_at_least_the_request() {
        check(&[], Ok(()));
        check(&[("cpus", 0.5)], Ok(()));
        check(&[("cpus", f64::INFINITY)], Ok(()));

        check(
            &[("cpus", 0.4)],
            Err("the task has a 'cpus' limit of 0.4, which is below its request of 0.5"),
        );
        check(
            &[("mem", 64.0)],
            Err("the task has a limit for 'mem' but requests no 'mem': add 'mem' to 'resources'"),
        );
        check(
            &[("disk", 64.0)],
            Err("the task has a limit for 'disk', but only 'cpus' and 'mem' support limits"),
        );
        check(
            &[("cpus", -f64::INFINITY)],
            Err("the task has a 'cpus' limit of -inf: the limit must be a number or Infinity"),
        );
        check(
            &[("cpus", f64::NAN)],
            Err("the task has a 'cpus' limit of NaN: the limit must be a number or Infinity"),
        );
    }
}
