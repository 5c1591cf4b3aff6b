//! Has an agent download the images of a definition.

use mezzo_apps_core::Pull;
use mezzo_sdk::{ImageError, Master};

pub(super) async fn download(
    master: &Master,
    Pull { app, agent, images }: &Pull,
) -> Result<(), String> {
    for image in images {
        match master.pull_image(&app.role, image, agent).await {
            // Without an answer, the launch downloads the image.
            Ok(()) | Err(ImageError::NoAnswer(_)) => {}
            Err(ImageError::Refused(_)) if app.may_fetch_login() => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}
