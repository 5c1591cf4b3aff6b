//! Fills in fields that frameworks may omit: allocation roles, and the framework id of an executor.

use bytes::Bytes;
use mezzo_proto::{merge_duplicate_fields, v1};
use mezzo_types::FrameworkId;
use prost::encoding;

/// Sets the allocation role of the resources that have no role yet.
pub fn allocate(resources: &mut [v1::Resource], role: &str) {
    // Masters of earlier Mezzo releases send no allocation role with a launch. Leave the resources
    // unchanged then.
    if role.is_empty() {
        return;
    }
    for resource in resources {
        let allocation = resource.allocation_info.get_or_insert_default();
        allocation.role.get_or_insert_with(|| role.to_owned());
    }
}

/// Returns the allocation role of the resources, or an empty string.
pub(crate) fn role_of(resources: &[v1::Resource]) -> &str {
    let allocated = resources.iter().find_map(|resource| resource.allocation_info.as_ref());
    allocated.and_then(|info| info.role.as_deref()).unwrap_or_default()
}

/// Field numbers of `TaskInfo.executor` and `ExecutorInfo.framework_id`.
const EXECUTOR: u32 = 5;
const FRAMEWORK_ID: u32 = 8;

/// Adds the framework id to the executor of an encoded task, as Mesos' master does. Appends a
/// second `executor` field with only the id to the original bytes, and merges the two `executor`
/// fields.
pub(crate) fn with_framework(info: &v1::TaskInfo, raw: Bytes, framework: &FrameworkId) -> Bytes {
    if info.executor.as_ref().is_none_or(|executor| executor.framework_id.is_some()) {
        return raw;
    }
    let mut executor = Vec::new();
    let mut encoded = raw.to_vec();
    encoding::message::encode(FRAMEWORK_ID, &v1::FrameworkId::from(framework), &mut executor);
    encoding::bytes::encode(EXECUTOR, &executor, &mut encoded);
    merge_duplicate_fields::<v1::TaskInfo>(&encoded).into()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn fills_in_only_a_missing_role() {
        let allocation =
            |role: Option<&str>| v1::resource::AllocationInfo { role: role.map(Into::into) };
        for (allocation_info, expected) in [
            (None, "web"),
            (Some(allocation(None)), "web"),
            (Some(allocation(Some("batch"))), "batch"),
        ] {
            let mut resources = [v1::Resource { allocation_info, ..v1::Resource::default() }];
            allocate(&mut resources, "web");
            assert_eq!(role_of(&resources), expected);
        }
    }

    #[test]
    fn adds_missing_framework_id_to_executor() {
        let executor = v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: "e".to_owned() },
            name: Some("name".to_owned()),
            ..v1::ExecutorInfo::default()
        };
        let mut info = v1::TaskInfo { executor: Some(executor), ..v1::TaskInfo::default() };
        let sent = Bytes::from(info.encode_to_vec());

        let raw = with_framework(&info, sent, &"f".into());
        if let Some(executor) = &mut info.executor {
            executor.framework_id = Some(v1::FrameworkId { value: "f".to_owned() });
        }
        assert_eq!(v1::TaskInfo::decode(raw.clone()).expect("valid"), info);
        assert_eq!(raw.len(), info.encoded_len(), "no field should occur twice");
        assert_eq!(with_framework(&info, raw.clone(), &"g".into()), raw);
    }
}
