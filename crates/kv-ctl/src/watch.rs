//! `kvctl watch`: prints changes of keys.

use std::time::Duration;

use kv_client::{Watch, WatchError};
use kv_transfer::say;
use kv_transfer::terminal::StopKeys;

use crate::{CtlError, FAILED, OK, Session};

/// Prints changes until there is an error, or nothing reads them any more. At a prompt, Ctrl-C
/// stops the watch and not the program.
pub(crate) fn show(session: &Session, watch: Watch, from: Option<u64>) -> Result<u8, CtlError> {
    let output = session.output;
    let keys = session.is_prompt.then(StopKeys::listen).flatten();
    let watcher = session.clerk.run(move |clerk| {
        let clerk = clerk.clone();
        let mut has_begun = false;
        fiber_runtime::spawn(move || {
            clerk.watch(watch.from(from.unwrap_or(0)), |changes, next| {
                if !std::mem::replace(&mut has_begun, true) {
                    let first = from.or_else(|| Some(changes.first()?.revision)).unwrap_or(next);
                    say!("kvctl: watching from revision {first}");
                }
                output.changes(changes)
            })
        })
    });
    let mut is_stopped = false;
    while let Some(keys) = keys.as_ref().filter(|_| !is_stopped && !watcher.is_finished()) {
        is_stopped = keys.wait(Duration::ZERO);
    }
    if is_stopped {
        watcher.cancel();
    }
    match session.clerk.run(|_| watcher.join()) {
        _ if is_stopped => Ok(OK),
        Ok(Ok(())) => Ok(OK),
        Ok(Err(error @ WatchError::Compacted { .. })) => {
            output.error("compacted", &error.to_string());
            Ok(FAILED)
        }
        Ok(Err(error)) => Err(CtlError::Start(error.to_string())),
        Err(error) => Err(CtlError::Start(error.to_string())),
    }
}
