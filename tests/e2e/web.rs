//! The web interface.

mod browser;
mod playwright;
