//! The suite `volumes`: the data of projects, with real databases and large files.

mod docker;
mod growth;
mod local_paths;
mod sets;
