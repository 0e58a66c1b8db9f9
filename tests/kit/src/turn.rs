//! The one cap on tests that start nodes on the real clock.
//!
//! Nodes that get no CPU miss their heartbeats and deadlines. So few such tests run at a time, in
//! all test processes of one build together.

use std::cell::OnceCell;
use std::fs::{File, TryLockError};
use std::time::Duration;

/// Tests that run nodes at the same time. Most of them wait for an election or a timeout.
const TURNS: usize = 3;

thread_local! {
    static TURN: OnceCell<File> = const { OnceCell::new() };
}

/// Waits until the calling test may start nodes. Call it on the test's own thread, which keeps the
/// turn until it ends. So a test with several clusters takes one turn, and cannot wait for itself.
pub fn take_turn() {
    TURN.with(|turn| {
        turn.get_or_init(lock_a_file);
    });
}

fn lock_a_file() -> File {
    let folder = crate::program::program_folder();
    let open = |turn| {
        let path = folder.join(format!("moon-turn-{turn}.lock"));
        File::create(&path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()))
    };
    let mut files: Vec<File> = (0..TURNS).map(open).collect();
    loop {
        for turn in 0..TURNS {
            match files[turn].try_lock() {
                Ok(()) => return files.swap_remove(turn),
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => panic!("cannot lock the file of turn {turn}: {error}"),
            }
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
