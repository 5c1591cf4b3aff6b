//! Encodes a sample message after padding its strings and lengthening its lists.

use prost_types::field_descriptor_proto::Label;

use super::*;

/// Minimum number of bytes appended to a padded string. For a string in a list, the padding starts
/// with the index in that list, so that the list's elements differ.
pub(super) const PADDING_MIN: usize = 5;

/// A parsed template. It also contains the unset string and bytes fields of the template's
/// messages.
pub(super) struct Shape {
    root: Node,
    /// Paths of the string and bytes fields.
    pub(super) strings: Vec<String>,
    /// Paths of the repeated fields that the template sets.
    pub(super) lists: Vec<String>,
}

/// The sizes with which to encode a [`Shape`].
pub(super) struct Sizes {
    /// Number of bytes to append to each of [`Shape::strings`]: 0, or at least [`PADDING_MIN`].
    pub(super) paddings: Vec<usize>,
    /// An index into [`Shape::lists`], and the number of elements for that list.
    pub(super) list: Option<(usize, usize)>,
}

/// One occurrence of a length-delimited field.
#[derive(Default)]
struct Node {
    number: u32,
    is_set: bool,
    /// The value of a string, or the encoded numeric fields of a message.
    content: Vec<u8>,
    children: Vec<Node>,
    /// Index into [`Shape::strings`].
    string: Option<usize>,
    /// Index into [`Shape::lists`].
    list: Option<usize>,
}

impl Shape {
    /// Parses `template`, which is an encoded message of the type `name`.
    pub(super) fn new(schema: &Schema, name: &str, template: &[u8]) -> Shape {
        let mut shape = Shape { root: Node::default(), strings: Vec::new(), lists: Vec::new() };
        shape.root = shape.parse(schema, name, "", template.to_vec());
        shape
    }

    fn parse(&mut self, schema: &Schema, name: &str, path: &str, mut content: Vec<u8>) -> Node {
        let mut children = Vec::new();
        for field in &schema.0[name].field {
            let is_string = matches!(field.r#type(), Type::String | Type::Bytes);
            if !is_string && field.r#type() != Type::Message {
                continue;
            }

            let path = format!("{path}.{}", field.name());
            let number = u32::try_from(field.number()).expect("positive");
            if is_string && find_field(&content, field).is_none() {
                children.push(Node { number, ..self.string_node(&path, Vec::new()) });
            }

            while let Some(part) = find_field(&content, field) {
                let value = content[part.content].to_vec();
                content.drain(part.whole);
                let mut child = if is_string {
                    self.string_node(&path, value)
                } else {
                    self.parse(schema, field.type_name(), &path, value)
                };
                if field.label() == Label::Repeated {
                    child.list = Some(self.lists.len());
                    self.lists.push(path.clone());
                }
                children.push(Node { number, is_set: true, ..child });
            }
        }
        Node { content, children, ..Node::default() }
    }

    fn string_node(&mut self, path: &str, content: Vec<u8>) -> Node {
        let string = Some(self.strings.len());
        self.strings.push(path.to_owned());
        Node { content, string, ..Node::default() }
    }

    pub(super) fn encode(&self, sizes: &Sizes) -> Vec<u8> {
        let filler = vec![b'x'; sizes.paddings.iter().copied().max().unwrap_or(0)];
        let mut encoded = Vec::new();
        self.root.write(sizes, &filler, 0, &mut encoded);
        encoded
    }
}

impl Node {
    fn padding(&self, sizes: &Sizes) -> usize {
        self.string.map_or(0, |index| sizes.paddings[index])
    }

    /// Appends the node's value to `out`. `element` is the number of the list element that contains
    /// the node.
    fn write(&self, sizes: &Sizes, filler: &[u8], element: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.content);
        let padding = self.padding(sizes);
        if padding > 0 {
            out.extend_from_slice(format!("{element:0PADDING_MIN$}").as_bytes());
            out.extend_from_slice(&filler[PADDING_MIN..padding]);
        }

        for child in self.children.iter().filter(|child| child.is_set || child.padding(sizes) > 0) {
            let elements = match sizes.list {
                Some((index, count)) if child.list == Some(index) => 0..count,
                _ => element..element + 1,
            };
            for element in elements {
                encode_key(child.number, WireType::LengthDelimited, out);
                // Reserve four bytes for the length, so that large values are not copied once per
                // level of nesting.
                out.extend_from_slice(&[0; 4]);
                let start = out.len();
                child.write(sizes, filler, element, out);

                let length = out.len() - start;
                let byte = |shift: usize| (length >> shift) as u8;
                let varint = [byte(0) | 0x80, byte(7) | 0x80, byte(14) | 0x80, byte(21)];
                out[start - 4..start].copy_from_slice(&varint);
            }
        }
    }
}
