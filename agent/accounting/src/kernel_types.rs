//! Reads struct field offsets from the kernel's type information (BTF).
//!
//! Format: Linux, `Documentation/bpf/btf.rst`. Types are decoded on demand, and every offset is
//! bounds-checked.

use std::collections::HashMap;

const MAGIC: u16 = 0xeb9f;
/// Maximum nesting depth, which guards against cyclic types.
const MAX_DEPTH: usize = 16;

mod kind {
    pub const POINTER: u32 = 2;
    pub const ARRAY: u32 = 3;
    pub const STRUCT: u32 = 4;
    pub const UNION: u32 = 5;
    pub const TYPEDEF: u32 = 8;
    pub const VOLATILE: u32 = 9;
    pub const CONST: u32 = 10;
    pub const RESTRICT: u32 = 11;
    pub const FUNCTION_PROTOTYPE: u32 = 13;
    pub const TYPE_TAG: u32 = 18;
}

/// All types of a kernel.
#[derive(Debug)]
pub struct KernelTypes {
    data: Vec<u8>,
    strings_offset: usize,
    /// Offset of each type in `data`; type 0 is `void`.
    types: Vec<usize>,
    structs: HashMap<String, u32>,
    tracepoints: HashMap<String, u32>,
}

#[derive(Clone, Copy)]
struct Type {
    offset: usize,
    kind: u32,
    count: usize,
    /// BTF's `kind_flag`: the struct may have bit fields, whose widths are in the high bits of the
    /// member offsets.
    bit_fields: bool,
    /// BTF's `size` or `type` field: a size in bytes or the id of another type, depending on
    /// `kind`.
    size_or_type: u32,
}

impl KernelTypes {
    /// Parses the content of `/sys/kernel/btf/vmlinux`. Returns `None` unless it is valid BTF in
    /// native byte order.
    pub fn parse(data: Vec<u8>) -> Option<Self> {
        if read_u16(&data, 0)? != MAGIC {
            return None;
        }

        let header = read_u32(&data, 4)? as usize;
        let begin = header.checked_add(read_u32(&data, 8)? as usize)?;
        let end = begin.checked_add(read_u32(&data, 12)? as usize)?;
        let strings_offset = header.checked_add(read_u32(&data, 16)? as usize)?;

        // Records vary in size, so note where each starts. Type 0 is `void` and has no record.
        let mut types = vec![0];
        let mut offset = begin;
        while offset < end {
            types.push(offset);
            let info = read_u32(&data, offset + 4)?;
            offset = offset
                .checked_add(12 + trailing_size(info >> 24 & 0x1f, (info & 0xffff) as usize)?)?;
        }

        // Index the structs and the tracepoints by name.
        let mut parsed = KernelTypes {
            data,
            strings_offset,
            types,
            structs: HashMap::new(),
            tracepoints: HashMap::new(),
        };
        for type_id in 1..parsed.types.len() as u32 {
            let Some(btf_type) = parsed.get(type_id) else { continue };
            match btf_type.kind {
                kind::STRUCT if btf_type.count > 0 => {
                    if let Some(name) = parsed.name(btf_type.offset) {
                        parsed.structs.entry(name.to_owned()).or_insert(type_id);
                    }
                }
                kind::TYPEDEF => {
                    let name = parsed
                        .name(btf_type.offset)
                        .and_then(|name| name.strip_prefix("btf_trace_"));
                    if let Some(name) = name {
                        parsed.tracepoints.entry(name.to_owned()).or_insert(type_id);
                    }
                }
                _ => {}
            }
        }
        Some(parsed)
    }

    /// Returns the byte offset of a field, such as `task_struct.sched_info.run_delay`. If a part of
    /// the dotted name is an array, the lookup continues in the array's first element.
    pub fn offset(&self, path: &str) -> Option<u32> {
        let (mut type_id, fields) = self.split_path(path)?;
        let mut offset = 0;
        for field in fields.split('.') {
            let (field_offset, field_type) = self.field(type_id, field, 0)?;
            offset += field_offset;
            type_id = field_type;
        }
        Some(offset)
    }

    /// Size in bytes of one element of the array at a path such as `mm_struct.rss_stat`.
    pub fn stride(&self, path: &str) -> Option<u32> {
        let (mut type_id, fields) = self.split_path(path)?;
        for field in fields.split('.') {
            type_id = self.field(type_id, field, 0)?.1;
        }
        let array = self.underlying_type(type_id)?;
        if array.kind != kind::ARRAY {
            return None;
        }
        let element = self.underlying_type(read_u32(&self.data, array.offset + 12)?)?;
        matches!(element.kind, kind::STRUCT | kind::UNION).then_some(element.size_or_type)
    }

    /// Returns whether argument `index` of a tracepoint is a pointer to this structure.
    pub fn has_argument(&self, tracepoint: &str, index: usize, structure: &str) -> bool {
        self.argument(tracepoint, index).is_some_and(|name| name == structure)
    }

    fn argument(&self, tracepoint: &str, index: usize) -> Option<&str> {
        let pointer = self.underlying_type(*self.tracepoints.get(tracepoint)?)?;
        let prototype = self.underlying_type(pointer.size_or_type)?;
        // Skip the first parameter of the prototype: it is a context pointer, not an argument of
        // the tracepoint.
        let index = index + 1;
        if prototype.kind != kind::FUNCTION_PROTOTYPE || index >= prototype.count {
            return None;
        }

        let argument =
            self.underlying_type(read_u32(&self.data, prototype.offset + 12 + index * 8 + 4)?)?;
        if argument.kind != kind::POINTER {
            return None;
        }
        self.name(self.underlying_type(argument.size_or_type)?.offset)
    }

    fn split_path<'a>(&self, path: &'a str) -> Option<(u32, &'a str)> {
        let (structure, fields) = path.split_once('.')?;
        Some((*self.structs.get(structure)?, fields))
    }

    /// Returns the offset and type of a field. Also searches anonymous members.
    fn field(&self, type_id: u32, name: &str, depth: usize) -> Option<(u32, u32)> {
        let mut parent = self.underlying_type(type_id)?;
        if parent.kind == kind::ARRAY {
            parent = self.underlying_type(read_u32(&self.data, parent.offset + 12)?)?;
        }
        if !matches!(parent.kind, kind::STRUCT | kind::UNION) || depth > MAX_DEPTH {
            return None;
        }

        for index in 0..parent.count {
            let member_offset = parent.offset + 12 + index * 12;
            let field_type = read_u32(&self.data, member_offset + 4)?;
            let bits = read_u32(&self.data, member_offset + 8)?;
            let bits = if parent.bit_fields { bits & 0xff_ffff } else { bits };
            match self.name(member_offset)? {
                found if found == name => return (bits % 8 == 0).then_some((bits / 8, field_type)),
                "" => {
                    if let Some((inner_offset, inner_type)) =
                        self.field(field_type, name, depth + 1)
                    {
                        return Some((bits / 8 + inner_offset, inner_type));
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Resolves typedefs and qualifiers to the underlying type.
    fn underlying_type(&self, mut type_id: u32) -> Option<Type> {
        for _ in 0..MAX_DEPTH {
            let btf_type = self.get(type_id)?;
            match btf_type.kind {
                kind::TYPEDEF | kind::VOLATILE | kind::CONST | kind::RESTRICT | kind::TYPE_TAG => {
                    type_id = btf_type.size_or_type;
                }
                _ => return Some(btf_type),
            }
        }
        None
    }

    fn get(&self, type_id: u32) -> Option<Type> {
        let offset = *self.types.get(type_id as usize).filter(|offset| **offset != 0)?;
        let info = read_u32(&self.data, offset + 4)?;
        Some(Type {
            offset,
            kind: info >> 24 & 0x1f,
            count: (info & 0xffff) as usize,
            bit_fields: info >> 31 == 1,
            size_or_type: read_u32(&self.data, offset + 8)?,
        })
    }

    /// Reads a string table index at `offset` in `data`, and returns the name that it refers to.
    fn name(&self, offset: usize) -> Option<&str> {
        let start = self.strings_offset.checked_add(read_u32(&self.data, offset)? as usize)?;
        let rest = self.data.get(start..)?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        std::str::from_utf8(&rest[..end]).ok()
    }
}

/// Returns the number of bytes that follow the 12-byte header of a type of this `kind` with `count`
/// members.
fn trailing_size(kind: u32, count: usize) -> Option<usize> {
    Some(match kind {
        // The BTF kinds `INT` (1), `VAR` (14) and `DECL_TAG` (17) have one extra 32-bit word.
        1 | 14 | 17 => 4,
        kind::ARRAY => 12,
        // Structs, unions and the BTF kinds `DATASEC` (15) and `ENUM64` (19) have 12 bytes per
        // member.
        kind::STRUCT | kind::UNION | 15 | 19 => count * 12,
        // The BTF kind `ENUM` (6) has 8 bytes per value, and a function prototype has 8 bytes per
        // parameter.
        6 | kind::FUNCTION_PROTOTYPE => count * 8,
        0..=18 => 0,
        _ => return None,
    })
}

fn read_u32(data: &[u8], offset: usize) -> Option<u32> {
    let bytes = data.get(offset..offset.checked_add(4)?)?;
    Some(u32::from_ne_bytes(bytes.try_into().ok()?))
}

fn read_u16(data: &[u8], offset: usize) -> Option<u16> {
    let bytes = data.get(offset..offset.checked_add(2)?)?;
    Some(u16::from_ne_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::KernelTypes;

    /// `struct inner { int a; int b; }; struct outer { int x; struct { struct inner in[2]; }; }`
    fn sample() -> Vec<u8> {
        let strings = b"\0int\0inner\0a\0b\0outer\0x\0in\0";
        let offset_of = |name: &[u8]| {
            let found = strings.windows(name.len() + 2).position(|window| {
                window[0] == 0 && window[name.len() + 1] == 0 && window[1..=name.len()] == *name
            });
            found.expect("a string") as u32 + 1
        };

        let types = [
            // BTF type 1: `int`.
            vec![offset_of(b"int"), 1 << 24, 4, 32],
            // BTF type 2: `struct inner`.
            vec![
                offset_of(b"inner"),
                4 << 24 | 2,
                8,
                offset_of(b"a"),
                1,
                0,
                offset_of(b"b"),
                1,
                32,
            ],
            // BTF type 3: an array of two `struct inner`.
            vec![0, 3 << 24, 0, 2, 1, 2],
            // BTF type 4: the anonymous struct inside `struct outer`.
            vec![0, 4 << 24 | 1, 16, offset_of(b"in"), 3, 0],
            // BTF type 5: `struct outer`.
            vec![offset_of(b"outer"), 4 << 24 | 2, 20, offset_of(b"x"), 1, 0, 0, 4, 32],
        ];
        let types: Vec<u8> = types.concat().iter().flat_map(|word| word.to_ne_bytes()).collect();

        let mut data = Vec::new();
        data.extend(0xeb9f_u16.to_ne_bytes());
        data.extend([1, 0]);
        for word in [24, 0, types.len() as u32, types.len() as u32, strings.len() as u32] {
            data.extend(word.to_ne_bytes());
        }
        data.extend(types);
        data.extend(strings);
        data
    }

    #[test]
    fn fields_are_found_through_unnamed_structures_and_arrays() {
        let types = KernelTypes::parse(sample()).expect("type information");
        assert_eq!(types.offset("inner.b"), Some(4));
        assert_eq!(types.offset("outer.in"), Some(4));
        assert_eq!(types.offset("outer.in.b"), Some(8));
        assert_eq!(types.stride("outer.in"), Some(8));
        assert_eq!(types.offset("outer.y"), None);
        assert_eq!(types.offset("none.x"), None);
    }

    #[test]
    fn tolerates_truncated_input() {
        let whole = sample();
        for length in 0..whole.len() {
            if let Some(types) = KernelTypes::parse(whole[..length].to_vec()) {
                let _ = types.offset("outer.in.b");
            }
        }
        assert!(KernelTypes::parse(Vec::new()).is_none());
        assert!(KernelTypes::parse(vec![0xff; 64]).is_none());
    }
}
