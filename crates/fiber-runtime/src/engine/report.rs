//! Helps a worker to report to the program's log.

use crate::engine::fiber::plain_calls::disabled;

/// Whether a `tracing` subscriber receives the events of the calling thread.
pub(crate) fn has_subscriber() -> bool {
    !tracing::dispatcher::get_default(|dispatch| dispatch.is::<tracing::subscriber::NoSubscriber>())
}

/// Runs `report` on a new thread, which is a real one in a simulation, too.
pub(crate) fn report_on_thread(report: impl FnOnce() + Send + 'static) {
    disabled(|| drop(std::thread::Builder::new().name("moon-report".to_owned()).spawn(report)));
}
