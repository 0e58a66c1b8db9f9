//! Compares what a test computes in two processes.

use std::fmt::Debug;
use std::process::Command;

const CHILD: &str = "MOON_TEST_PRINTS_RESULT";
const MARK: &str = "the result of this process: ";

/// Runs the calling test alone in two new processes, where this function calls `compute`.
///
/// # Panics
/// If the test fails in one of them, or if the two results differ.
pub fn assert_same_in_two_processes<T: Debug>(compute: impl FnOnce() -> T) {
    if std::env::var_os(CHILD).is_some() {
        return println!("{MARK}{:?}", compute());
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names the thread after the test");
    let run = || {
        let mut command = Command::new(std::env::current_exe().expect("the test program has a path"));
        command.args(["--exact", test, "--nocapture"]).env(CHILD, "1");
        let output = command.output().expect("the test program starts");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
        text.lines().find_map(|line| line.split_once(MARK)).expect("the test prints its result").1.to_owned()
    };
    assert_eq!(run(), run(), "two processes have different results");
}
