//! Crash points: named places in the code at which a test can simulate a crash.

/// Marks a step at which a test can simulate a crash. Does nothing without the `simulation`
/// feature.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
pub(crate) fn step(_name: &'static str) {}

#[cfg(feature = "simulation")]
pub use armed::on_step;
#[cfg(feature = "simulation")]
pub(crate) use armed::step;

#[cfg(feature = "simulation")]
mod armed {
    use std::cell::RefCell;

    type Observer = Box<dyn FnMut(&'static str)>;

    thread_local! {
        static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
    }

    pub(crate) fn step(name: &'static str) {
        OBSERVER.with_borrow_mut(|observer| {
            if let Some(observer) = observer {
                observer(name);
            }
        });
    }

    /// Sets a callback that runs whenever this thread reaches a named crash point (a call to
    /// `step`). `None` removes the callback.
    pub fn on_step(observer: Option<Observer>) {
        OBSERVER.set(observer);
    }
}
