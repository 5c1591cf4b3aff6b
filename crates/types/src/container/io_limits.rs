//! Limits on the block I/O of a container.

use mezzo_proto::v1;

use super::ContainerError;

/// Lowest limits. A process cannot be killed while it waits for throttled I/O, and it may hold
/// locks of the file system that other tasks need, so each request must complete soon.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const OPERATIONS_PER_SECOND_MIN: u64 = 10;

/// Limits that apply to each disk separately. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoLimits {
    pub read_bytes_per_second: Option<u64>,
    pub write_bytes_per_second: Option<u64>,
    pub read_operations_per_second: Option<u32>,
    pub write_operations_per_second: Option<u32>,
}

impl IoLimits {
    /// Returns whether no limit is set.
    pub fn is_unlimited(&self) -> bool {
        *self == IoLimits::default()
    }

    pub(super) fn parse(limits: &v1::linux_info::IoLimits) -> Result<Self, ContainerError> {
        let bytes = |field, limit| at_least(BYTES_PER_SECOND_MIN, field, limit);
        let operations = |field, limit| at_least(OPERATIONS_PER_SECOND_MIN, field, limit);
        Ok(IoLimits {
            read_bytes_per_second: bytes("read_bytes", limits.read_bytes_per_second)?,
            write_bytes_per_second: bytes("write_bytes", limits.write_bytes_per_second)?,
            read_operations_per_second: operations(
                "read_operations",
                limits.read_operations_per_second,
            )?,
            write_operations_per_second: operations(
                "write_operations",
                limits.write_operations_per_second,
            )?,
        })
    }
}

impl From<IoLimits> for v1::linux_info::IoLimits {
    fn from(limits: IoLimits) -> Self {
        v1::linux_info::IoLimits {
            read_bytes_per_second: limits.read_bytes_per_second,
            write_bytes_per_second: limits.write_bytes_per_second,
            read_operations_per_second: limits.read_operations_per_second,
            write_operations_per_second: limits.write_operations_per_second,
        }
    }
}

fn at_least<T: Copy + Into<u64>>(
    minimum: u64,
    field: &str,
    limit: Option<T>,
) -> Result<Option<T>, ContainerError> {
    match limit.map(T::into) {
        Some(value) if value < minimum => Err(ContainerError::new(
            format!("container.linux_info.io_limits.{field}_per_second {value}"),
            format!("it must be at least {minimum}; omit it for no limit"),
        )),
        _ => Ok(limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_limit_below_the_minimum() {
        let limits =
            |count| IoLimits { write_operations_per_second: Some(count), ..IoLimits::default() };
        assert_eq!(IoLimits::parse(&limits(10).into()), Ok(limits(10)));
        let error = IoLimits::parse(&limits(9).into()).unwrap_err().to_string();
        assert!(error.contains("write_operations_per_second 9: it must be at least 10"), "{error}");
    }
}
