//! Turns panics, such as failed assertions of the core, into violations.

use crate::violation::Violation;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};

thread_local! {
    /// Message and location of this thread's last panic.
    static LAST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    /// True while a panic of this thread is treated as a violation.
    static CATCHING_PANICS: Cell<bool> = const { Cell::new(false) };
}

/// Suppresses the output of panics during runs, because the reports of the runs contain them.
pub fn suppress_panic_output() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !CATCHING_PANICS.get() {
            return previous_hook(info);
        }
        let location = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
        let text = format!("{} ({})", panic_message(info.payload()), location.unwrap_or_default());
        LAST_PANIC.with(|last| *last.borrow_mut() = Some(text));
    }));
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    if let Some(text) = payload.downcast_ref::<String>() {
        return text.clone();
    }
    payload
        .downcast_ref::<&str>()
        .map_or_else(|| "no words".to_string(), |text| (*text).to_string())
}

/// Calls `action` and turns a panic, such as a failed assertion of the core, into a violation.
pub(crate) fn catch_as_violation<T>(
    action: impl FnOnce() -> Result<T, Violation>,
) -> Result<T, Violation> {
    let before = CATCHING_PANICS.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(action));
    CATCHING_PANICS.set(before);
    result.unwrap_or_else(|payload| {
        let text = LAST_PANIC.with(|last| last.borrow_mut().take());
        if let Some(violation) = payload.downcast_ref::<Violation>() {
            return Err(violation.clone());
        }
        let text = text.unwrap_or_else(|| panic_message(&*payload));
        Err(Violation::new("the core's own assertions", text))
    })
}
