//! Copies files as BuildKit does. Buildah's own `COPY` differs in many details.
//!
//! | Module | Contents |
//! |---|---|
//! | `root` | paths and owners within a root file system |
//! | `account` | the user of a `RUN` |
//! | `selection` | the files that a source names, and their hash |
//! | `writer` | copies and new directories |
//! | `archive` | the archives that `ADD` unpacks |
//! | `changes` | the files that a step has changed, and their archive |
//! | `mode` | the values of `--chmod` |
//! | `ownership` | the owner and the mode of one file |

mod account;
mod archive;
mod changes;
mod mode;
mod ownership;
mod root;
mod selection;
mod writer;

pub use account::Account;
pub use changes::{Changes, is_opaque};
pub use mode::Mode;
pub use ownership::Ownership;
pub use root::Root;
pub use selection::{Filter, Selection};
pub use writer::Writer;
