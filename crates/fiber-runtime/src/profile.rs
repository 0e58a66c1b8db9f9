//! Detects build settings under which a program's fibers work differently than in its tests.

use std::io;

use crate::engine::config::Config;
use crate::engine::fiber::thread_locals::{ThreadLocalsError, private_thread_locals};

/// A build setting under which fibers work differently, and which the program has not accepted.
#[derive(Debug, thiserror::Error)]
enum Risk {
    #[error(
        "the program was built with panic = \"abort\", so a timeout, a cancellation or the stop of a runtime \
         can abort it. Build it with panic = \"unwind\", or accept that with `Builder::allow_panic_abort`"
    )]
    PanicAbort,
    #[error(
        "{0}. A fiber that waits by std::sync::mpsc, parking_lot or thread::park blocks its worker and can \
         hang. Keep the symbols (strip = \"debuginfo\" does), or accept that with `Builder::allow_stripped`"
    )]
    NoSymbols(ThreadLocalsError),
}

fn risks(config: &Config) -> impl Iterator<Item = Risk> {
    let aborts = (cfg!(panic = "abort") && !config.allow_panic_abort).then_some(Risk::PanicAbort);
    // Without hooks, the waits that need symbols block the worker in any case.
    let needs_symbols = cfg!(feature = "hook") && config.hooks && !config.allow_stripped;
    let stripped = needs_symbols.then(private_thread_locals).and_then(Result::err).map(Risk::NoSymbols);
    aborts.into_iter().chain(stripped)
}

/// Fails with all risks that `config` does not accept.
pub(crate) fn check(config: &Config) -> io::Result<()> {
    let risks: Vec<String> = risks(config).map(|risk| risk.to_string()).collect();
    if risks.is_empty() {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::Unsupported, risks.join(". Also, ")))
    }
}

/// Writes the risks that `config` does not accept to standard error, each once for the process.
#[cfg(feature = "sim")]
pub(crate) fn warn(config: &Config) {
    use std::io::Write;
    use std::sync::Once;

    static WARNED: [Once; 2] = [const { Once::new() }; 2];

    for risk in risks(config) {
        WARNED[usize::from(matches!(risk, Risk::PanicAbort))].call_once(|| {
            // `eprintln` panics if standard error is broken.
            let _ = io::stderr().write_all(format!("fiber-runtime: {risk}.\n").as_bytes());
        });
    }
}
