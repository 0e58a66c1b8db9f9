//! Tests.
thread_local! { pub(super) static THAWS_BY_TIMER: std::cell::Cell<bool> = const { std::cell::Cell::new(false) }; }
