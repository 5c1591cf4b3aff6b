//! The rules for the built images that the definitions of a plan name.

use mezzo_builds::BuiltImage;
use mezzo_instances::deliberate_bug::{Bug, is_on};

use super::Draft;
use crate::Error;
use crate::built_images::ImageView;
use crate::plan::MissingImage;

impl MissingImage {
    /// Returns the missing images of a draft. An app may keep the images that it already uses, so
    /// that a lost image prevents neither scaling nor a change of settings.
    ///
    /// # Errors
    /// A name is invalid, or has another role than its app. The error does not depend on the images
    /// that exist.
    pub fn find_all(draft: &Draft, images: ImageView) -> Result<Vec<MissingImage>, Error> {
        let mut missing = Vec::new();
        for app in draft.apps.values().flatten() {
            for name in app.built_image_names() {
                let refusal =
                    |cause| Error::NoImage { app: app.id.clone(), image: name.to_owned(), cause };
                let image =
                    name.parse::<BuiltImage>().map_err(|error| refusal(error.to_string()))?;
                if image.role() != app.role && !is_on(Bug::IgnoresRoleOfImage) {
                    return Err(refusal(format!(
                        "only apps of the role {} can use it; build it in the role {}",
                        image.role(),
                        app.role
                    )));
                }

                if !images.is_available(&image) && !images.is_used_by(&app.id, &image) {
                    let absence = images.absence(&image);
                    missing.push(MissingImage { app: app.id.clone(), image, absence });
                }
            }
        }
        Ok(missing)
    }
}
