//! The harms that a change would do (`docs/reference/harms.md`). This crate does no I/O.
//!
//! A scheduler lists the [`Harm`]s of a request, and refuses it unless its [`Confirmation`] covers
//! each of them. Clients only print the harms, and pass on the user's answer.
//!
//! The masters know nothing of apps and services. Before a client sends them an [`Action`], it
//! therefore asks the schedulers for its [`Impact`].

mod confirmation;
mod harm;
mod impact;

pub use confirmation::{Confirmation, Unconfirmed};
pub use harm::{Harm, HarmKind, ImpliedBy, name_list};
pub use impact::{Action, Impact, StoppedInstance};

#[cfg(test)]
mod typescript {
    use mezzo_tests_typescript::Declarations;

    #[test]
    fn generated_file_is_current() {
        let declarations = Declarations::default().with::<crate::Action>().with::<crate::Impact>();
        declarations.assert_recorded("harms.ts");
    }
}
