//! Limits on the number and size of an agent's attributes. They bound the master's work when it
//! matches offer constraints, including regular expressions, against each agent.

use mezzo_proto::v1;

/// Maximum number of attributes per agent.
const ATTRIBUTES_MAX: usize = 256;

/// Maximum length of an attribute's name, and of its text value.
const ATTRIBUTE_BYTES_MAX: usize = 1024;

/// Attributes that are too many or too long.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttributeSizeError {
    #[error("the agent has {count} attributes, but may have at most {ATTRIBUTES_MAX}")]
    Count { count: usize },
    #[error(
        "attribute {number} has {bytes} bytes in its name or text value; the limit for each is \
         {ATTRIBUTE_BYTES_MAX} bytes"
    )]
    Bytes { number: usize, bytes: usize },
}

/// Checks the number of an agent's attributes and the length of each.
///
/// # Errors
/// The first limit that is exceeded.
pub fn check_attribute_sizes(attributes: &[v1::Attribute]) -> Result<(), AttributeSizeError> {
    if attributes.len() > ATTRIBUTES_MAX {
        return Err(AttributeSizeError::Count { count: attributes.len() });
    }
    for (index, attribute) in attributes.iter().enumerate() {
        let text = attribute.text.as_ref().map_or(0, |text| text.value.len());
        let bytes = text.max(attribute.name.len());
        if bytes > ATTRIBUTE_BYTES_MAX {
            return Err(AttributeSizeError::Bytes { number: index + 1, bytes });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Attributes;

    #[test]
    fn limits_number_and_length_of_attributes() {
        let check =
            |text: String| check_attribute_sizes(&Attributes::parse(&text).unwrap().to_proto());
        assert_eq!(check("rack:r1;".repeat(256)), Ok(()));
        assert_eq!(check("rack:r1;".repeat(257)), Err(AttributeSizeError::Count { count: 257 }));
        assert_eq!(check(format!("rack:{}", "r".repeat(1024))), Ok(()));
        for long in
            [format!("a:1;rack:{}", "r".repeat(1025)), format!("a:1;{}:1", "r".repeat(1025))]
        {
            assert_eq!(check(long), Err(AttributeSizeError::Bytes { number: 2, bytes: 1025 }));
        }
    }
}
