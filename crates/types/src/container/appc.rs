//! Images of type APPC.

use mezzo_proto::v1;

use super::{ContainerError, ImageRequest};

/// The labels that select the archive in Mesos' simple discovery. Other labels are ignored.
const DISCOVERY_LABELS: [&str; 3] = ["version", "os", "arch"];

impl ImageRequest {
    /// Returns the name under which agents pull and store an App Container image:
    /// `appc://NAME[,KEY=VALUE]…`. As for other images, the agent validates that name.
    ///
    /// # Errors
    /// Fails if a field contains a separator, with which it could pose as another field.
    pub fn appc_name(appc: &v1::image::Appc) -> Result<String, ContainerError> {
        let mut name = format!("appc://{}", checked("name", &appc.name)?);
        let labels = appc.labels.iter().flat_map(|labels| &labels.labels);
        let labels = labels.map(|label| (label.key.as_str(), label.value()));
        let id = appc.id.as_deref().map(|id| ("id", id));
        for (key, value) in labels.filter(|(key, _)| DISCOVERY_LABELS.contains(key)).chain(id) {
            name.extend([",", key, "=", checked(key, value)?]);
        }
        Ok(name)
    }
}

fn checked<'a>(field: &str, value: &'a str) -> Result<&'a str, ContainerError> {
    if value.contains([',', '@']) {
        let field = format!("the APPC image's {field}");
        return Err(ContainerError::with_value(&field, value, "it must not contain ',' or '@'"));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_id_and_discovery_labels_only() {
        let name = |key: &str, value: &str| {
            let labels = vec![v1::Label { key: key.into(), value: Some(value.into()) }];
            let id = Some("x".into());
            let labels = Some(v1::Labels { labels });
            ImageRequest::appc_name(&v1::image::Appc { name: "a/b".into(), id, labels })
        };
        assert_eq!(name("version", "1").unwrap(), "appc://a/b,version=1,id=x");
        assert_eq!(name("id", "y").unwrap(), "appc://a/b,id=x");
        assert!(name("version", "1,os=other").is_err());
    }
}
