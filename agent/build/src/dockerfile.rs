//! Evaluates a Dockerfile as BuildKit does, and returns a [`Plan`](crate::plan::Plan) without any
//! variable or quote. Buildah never sees the Dockerfile. This module does no I/O.
//!
//! The suite `builds` compares each rule with BuildKit. Any other construct is refused.
//!
//! | Module | Contents |
//! |---|---|
//! | `instruction` | lines, here-documents and flags |
//! | `words` | quotes and variables |
//! | `planner` | the stages that the target needs, and the meaning of image names |
//! | `stage` | the instructions that change the configuration |
//! | `run`, `copy` | the instructions that change files |
//! | `error` | the reasons for a refusal |
//!
//! `# syntax=` and `# check=` have no effect. Stages run one after another, and `ADD URL` downloads
//! in each build. The image has no history, and its layers may differ from those of BuildKit. A
//! `RUN` that signals itself, as with `kill 0`, is not supported.

mod copy;
mod error;
mod instruction;
mod planner;
mod run;
mod stage;
mod words;

pub use planner::{Registries, plan};
