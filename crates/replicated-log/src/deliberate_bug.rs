//! Deliberate bugs that the simulation enables to prove that it finds them. See
//! `mezzo_types::deliberate_bug`.

/// Returns whether a deliberate bug is enabled: `if deliberate_bug!(Name)`.
#[cfg(feature = "deliberate-bugs")]
macro_rules! deliberate_bug {
    ($name:ident) => {
        mezzo_types::deliberate_bug::is_on(mezzo_types::deliberate_bug::Bug::$name)
    };
}

/// Variant of the macro for builds without the `deliberate-bugs` feature: no bug is ever enabled.
#[cfg(not(feature = "deliberate-bugs"))]
macro_rules! deliberate_bug {
    ($name:ident) => {
        false
    };
}
