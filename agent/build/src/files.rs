//! Copies files as BuildKit does. Buildah's own `COPY` differs in many details.
//!
//! | Module | Contents |
//! |---|---|
//! | `root` | paths and users within a root file system |
//! | `selection` | the files that a source names, and their hash |
//! | `writer` | copies and new directories |
//! | `archive` | the archives that `ADD` unpacks |
//! | `mode` | the values of `--chmod` |
//! | `ownership` | the owner and the mode of one file |

mod archive;
mod mode;
mod ownership;
mod root;
mod selection;
mod writer;

pub use mode::Mode;
pub use ownership::Ownership;
pub use root::Root;
pub use selection::{Filter, Selection};
pub use writer::Writer;
