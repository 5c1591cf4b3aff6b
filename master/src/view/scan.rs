//! Reads and writes protobuf fields without building messages. Only for data that this process
//! encoded.

use std::ops::Range;

use mezzo_legacy_json as legacy;
use mezzo_proto::v1;
use mezzo_types::{Resource, Resources, UNRESERVED_ROLE, Value};
use prost::Message;
use prost::encoding::{double as doubles, encoded_len_varint, int32};

/// Location of a field in an encoded message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) number: u64,
    /// The whole field, including its tag.
    pub(super) whole: Range<usize>,
    /// Content of a string, message or bytes field. Empty for numbers.
    pub(super) content: Range<usize>,
    /// Value of an integer, bool or enum field.
    pub(super) varint: u64,
}

/// Iterates over the fields. Stops at malformed data.
pub(super) fn fields(bytes: &[u8]) -> impl Iterator<Item = Field> + '_ {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let begin = offset;
        let (key, next) = varint(bytes, begin)?;
        let mut field =
            Field { number: key >> 3, whole: begin..begin, content: next..next, varint: 0 };
        let end = match key & 7 {
            0 => {
                let (value, next) = varint(bytes, next)?;
                field.varint = value;
                next
            }
            1 => next.checked_add(8)?,
            2 => {
                let (length, next) = varint(bytes, next)?;
                let end = next.checked_add(usize::try_from(length).ok()?)?;
                field.content = next..end;
                end
            }
            5 => next.checked_add(4)?,
            _ => return None,
        };

        if end > bytes.len() {
            return None;
        }
        field.whole.end = end;
        offset = end;
        Some(field)
    })
}

/// Returns the content of the first field with that number.
pub(super) fn content(bytes: &[u8], number: u64) -> Option<&[u8]> {
    fields(bytes).find(|field| field.number == number).map(|field| &bytes[field.content])
}

/// Returns the varint value of the first field with that number.
pub(super) fn number(bytes: &[u8], number: u64) -> Option<u64> {
    fields(bytes).find(|field| field.number == number).map(|field| field.varint)
}

/// Returns the value of the first field with that number, read as a double.
pub(super) fn double(bytes: &[u8], number: u64) -> Option<f64> {
    let field = fields(bytes).find(|field| field.number == number)?;
    let bytes = bytes.get(field.whole.end.checked_sub(8)?..field.whole.end)?;
    Some(f64::from_le_bytes(bytes.try_into().ok()?))
}

/// Returns the `value` of the id message in the field with that number.
pub(super) fn id(bytes: &[u8], number: u64) -> Option<&str> {
    std::str::from_utf8(content(content(bytes, number)?, 1)?).ok()
}

fn varint(bytes: &[u8], mut offset: usize) -> Option<(u64, usize)> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.get(offset)?;
        offset += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((value, offset));
        }
    }
    None
}

/// Appends a varint.
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(u8::try_from(value & 0x7f).unwrap_or(0) | 0x80);
        value >>= 7;
    }
    out.push(u8::try_from(value).unwrap_or(0));
}

/// Appends the key and the length of a field whose content is `length` bytes.
pub(super) fn put_field_header(out: &mut Vec<u8>, number: u32, length: usize) {
    put_varint(out, u64::from(number) << 3 | 2);
    put_varint(out, length as u64);
}

/// Appends `resources` as the repeated field `number`, in the format that
/// [`legacy::to_endpoint_format`] produces.
pub(super) fn put_resources(out: &mut Vec<u8>, number: u32, resources: &Resources) {
    for resource in resources.iter() {
        if put_plain_scalar(out, number, resource) {
            continue;
        }
        let message = legacy::endpoint_resource(resource);
        put_field_header(out, number, message.encoded_len());
        message.encode_raw(out);
    }
}

/// Appends a plain scalar resource (the usual case) as the protobuf field `number`. Writes the
/// bytes directly, which saves the half dozen allocations of building a message. For any other
/// resource, appends nothing and returns false.
fn put_plain_scalar(out: &mut Vec<u8>, number: u32, resource: &Resource) -> bool {
    let Resource { name, value, reservations, allocation_role, disk, .. } = resource;
    let Value::Scalar(amount) = value else { return false };
    let is_special = resource.revocable || resource.shared || resource.provider_id.is_some();
    if is_special || disk.is_some() || !reservations.is_empty() {
        return false;
    }

    // Field numbers of `Resource` and its submessages.
    const NAME: u32 = 1;
    const TYPE: u32 = 2;
    const SCALAR: u32 = 3;
    const ROLE: u32 = 6;
    const ALLOCATION: u32 = 11;
    const ALLOCATION_ROLE: u32 = 1;
    const SCALAR_LEN: usize = 9;

    let text_field_len = |text: &str| 1 + encoded_len_varint(text.len() as u64) + text.len();
    let allocation = allocation_role.as_deref().map(|role| (role, text_field_len(role)));
    let allocation_len =
        allocation.map_or(0, |(_, length)| 1 + encoded_len_varint(length as u64) + length);
    let length = text_field_len(name.as_str())
        + 2
        + 2
        + SCALAR_LEN
        + text_field_len(UNRESERVED_ROLE)
        + allocation_len;

    put_field_header(out, number, length);
    put_text(out, NAME, name.as_str());
    int32::encode(TYPE, &(v1::value::Type::Scalar as i32), out);
    put_field_header(out, SCALAR, SCALAR_LEN);
    doubles::encode(1, &amount.to_f64(), out);
    put_text(out, ROLE, UNRESERVED_ROLE);
    if let Some((role, length)) = allocation {
        put_field_header(out, ALLOCATION, length);
        put_text(out, ALLOCATION_ROLE, role);
    }
    true
}

fn put_text(out: &mut Vec<u8>, number: u32, text: &str) {
    put_field_header(out, number, text.len());
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_fields_and_stops_at_malformed_data() {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: "t".repeat(200) },
            state: v1::TaskState::TaskKilled as i32,
            timestamp: Some(12.5),
            ..v1::TaskStatus::default()
        };
        let bytes = status.encode_to_vec();

        assert_eq!(id(&bytes, 1), Some(status.task_id.value.as_str()));
        assert_eq!(number(&bytes, 2), Some(v1::TaskState::TaskKilled as u64));
        assert_eq!(double(&bytes, 6), Some(12.5));
        assert_eq!(fields(&bytes).last().map(|field| field.whole.end), Some(bytes.len()));
        assert_eq!(id(&bytes, 99), None);

        for cut in 0..bytes.len() {
            assert!(fields(&bytes[..cut]).all(|field| field.whole.end <= cut));
        }
        assert_eq!(fields(&[0xff; 20]).count(), 0);
    }

    #[test]
    fn field_headers_match_prost() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 5_000_000] {
            let mut out = Vec::new();
            put_field_header(&mut out, 20, length);
            let mut expected = Vec::new();
            prost::encoding::encode_varint(20 << 3 | 2, &mut expected);
            prost::encoding::encode_varint(length as u64, &mut expected);
            assert_eq!(out, expected);
        }
    }

    #[test]
    fn resource_encoding_matches_prost() {
        let mut resources = Resources::default();
        let long_role = "a-role-of-a-length-".repeat(8);
        for role in [None, Some("*"), Some("web/front"), Some(long_role.as_str())] {
            let texts = "cpus:0.123;mem:1e9;disk:5;gpus:2;a-name-of-its-own:7;ports:[1-2,5-9];set:{a,b};cpus(ads):1;disk(ads):9";
            for resource in Resources::parse(texts, "*").expect("resources").iter() {
                let allocation_role = role.map(Into::into);
                let resource = Resource { allocation_role, ..resource.clone() };
                let revocable = Resource { revocable: true, ..resource.clone() };
                let provided = Resource { provider_id: Some("p".into()), ..resource.clone() };
                for variant in [resource, revocable, provided] {
                    resources.insert(variant);
                }
            }
        }
        assert!(resources.iter().count() > 100);

        let mut out = Vec::new();
        put_resources(&mut out, 8, &resources);
        let expected = v1::master::response::get_agents::Agent {
            allocated_resources: legacy::to_endpoint_format(&resources),
            ..Default::default()
        };
        let encoded = expected.encode_to_vec();
        let expected: Vec<u8> = fields(&encoded)
            .filter(|field| field.number == 8)
            .flat_map(|field| encoded[field.whole].to_vec())
            .collect();
        assert_eq!(out, expected);
    }
}
