//! A program without symbols is refused, or warned, unless it accepts that. The other settings of
//! a profile need a build of their own: `.ci/steps/outside-programs` tries them.

use std::io::{ErrorKind, Write};
use std::process::Command;
use std::sync::{Arc, Mutex};

use fiber_runtime::{Runtime, hook};

use crate::common::{exact, simulation, start, wait_for};
use crate::epoll::Epoll;

/// Runs `body` in a stripped copy of this program, and returns its standard error there.
fn stripped(test: &str, body: impl FnOnce()) -> Option<String> {
    const CHILD: &str = "FIBER_RUNTIME_STRIPPED_CHILD";

    if std::env::var_os(CHILD).is_some() {
        assert_eq!(hook::private_thread_locals().err(), Some(hook::ThreadLocalsError::Stripped));
        body();
        return None;
    }
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("stripped");
    let strip = Command::new("strip").arg("-o").arg(&copy).arg(std::env::current_exe().unwrap()).status();
    assert!(strip.expect("strip comes with the linker").success());
    let child =
        Command::new(&copy).args(["--exact", &exact(module_path!(), test)]).env(CHILD, "1").output().unwrap();
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && said.contains("1 passed"), "{said}");
    Some(String::from_utf8(child.stderr).unwrap())
}

#[test]
fn a_stripped_program_is_refused_unless_it_accepts_that_or_has_no_hooks() {
    let errors = stripped("a_stripped_program_is_refused_unless_it_accepts_that_or_has_no_hooks", || {
        let error = start(Runtime::builder()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert!(error.to_string().contains("allow_stripped"), "{error}");
        for builder in [Runtime::builder().allow_stripped(true), Runtime::builder().hooks(false)] {
            assert_eq!(start(builder).unwrap().block_on(|| 7), 7);
        }
    });
    assert_eq!(errors.unwrap_or_default(), "");
}

#[test]
fn simulations_warn_a_stripped_program_once() {
    let errors = stripped("simulations_warn_a_stripped_program_once", || {
        for seed in 0..2 {
            assert_eq!(simulation(seed).run(|| 7), 7);
        }
    });
    if let Some(errors) = errors {
        assert_eq!(errors.matches("stripped of its symbols").count(), 1, "{errors}");
    }
}

#[test]
fn a_stripped_program_is_warned_that_thread_locals_of_event_loops_are_shared() {
    stripped("a_stripped_program_is_warned_that_thread_locals_of_event_loops_are_shared", || {
        let said = Arc::new(Mutex::new(Vec::new()));
        let writer = said.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || Said(writer.clone())).finish();
        tracing::subscriber::set_global_default(subscriber).unwrap();
        let runtime = start(Runtime::builder().workers(1).allow_stripped(true)).unwrap();
        runtime.block_on(|| assert_eq!(Epoll::new().wait::<1>(2), Ok(vec![])));
        let text = || String::from_utf8(said.lock().unwrap().clone()).unwrap();
        wait_for("the warning", || text().contains("stripped of its symbols"));
        assert_eq!(text().matches("an event loop waits in a fiber").count(), 1);
    });
}

/// What a subscriber writes.
struct Said(Arc<Mutex<Vec<u8>>>);

impl Write for Said {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
