//! The questions of a plan about images, and the built images that it lacks.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_builds::BuiltImage;
use mezzo_proto::v1;
use mezzo_proto::v1::master::ImageDetails;
use mezzo_types::AgentId;

use crate::Error;

/// Questions about images, each with the agents to ask first.
pub type ImageQuery = BTreeMap<ImageQuestion, (v1::Image, Vec<AgentId>)>;

/// The answers to an [`ImageQuery`].
pub type FoundImages = BTreeMap<ImageQuestion, FoundImage>;

/// A question about an image, which an agent answers with the logins of a role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageQuestion {
    pub role: String,
    pub name: String,
    /// True to ask for the image's settings instead of the digest.
    pub inspects: bool,
}

/// An agent's answer about an image.
#[derive(Clone, Debug, PartialEq)]
pub enum FoundImage {
    Digest(String),
    /// The answer to a question that [inspects](ImageQuestion::inspects).
    Details(ImageDetails),
    /// The image does not come from a registry.
    Local,
    /// The registry denies the login, or lacks the tag.
    Refused(String),
    NoAnswer(String),
}

/// A built image that a plan gives to an app, and that no agent can serve.
#[derive(Clone, Debug)]
pub(crate) struct MissingImage {
    pub app: PathId,
    pub image: BuiltImage,
    /// The reason, as a clause.
    pub absence: String,
}

impl MissingImage {
    pub fn refusal(&self) -> Error {
        Error::NoImage {
            app: self.app.clone(),
            image: self.image.to_string(),
            cause: format!("{}; build it again from its sources", self.absence),
        }
    }

    pub fn warning(&self) -> String {
        let MissingImage { app, image, absence } = self;
        format!("{app} waits until you build and apply it again: it needs {image}, but {absence}")
    }
}
