//! `exit` and its relatives end a host, and never end a test with success.

use std::process::{abort, exit};

use fiber_runtime::{hook, park, scope};

use super::*;

unsafe extern "C" {
    safe fn _Exit(status: i32) -> !;
    safe fn quick_exit(status: i32) -> !;
    fn errx(status: i32, format: *const libc::c_char, ...) -> !;
}

const EXITS: &[fn()] = &[
    || exit(0),
    || exit(3),
    || hook::disabled(|| exit(0)),
    // SAFETY: the call has no condition in a simulation.
    || unsafe { libc::exit(0) },
    // SAFETY: as above.
    || unsafe { libc::_exit(0) },
    || _Exit(0),
    || quick_exit(0),
    // SAFETY: as above.
    || _ = unsafe { libc::syscall(libc::SYS_exit_group, 0) },
];

/// Asserts that `body` ends its process with `status`, and with `part` in its message.
#[track_caller]
fn assert_exits(status: i32, part: &str, body: fn()) {
    if is_child() {
        return body();
    }
    let output = child().output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(status), "{message}");
    assert!(message.contains(part), "{message}");
}

#[test]
fn an_exit_ends_all_fibers_of_its_host_and_no_others() {
    if !alone() {
        return;
    }
    for &end in EXITS.iter().chain(&[(|| abort()) as fn()]) {
        check(|| {
            let [host, other] = ["one", "other"].map(Host::new);
            let survivor = other.spawn(|| time::sleep(10 * SECOND));
            let exits = move || {
                let _never_runs = OnDrop(|| unreachable!("an exit runs no destructor"));
                time::sleep(SECOND);
                end();
            };
            let in_scope = move || scope(|scope| drop(scope.spawn(exits)));
            for fiber in [host.spawn(park), host.spawn(wait_for_a_channel), host.spawn(in_scope)] {
                assert!(fiber.join().unwrap_err().is_cancelled());
            }
            assert_eq!(host.spawn(|| 7).join().unwrap(), 7);
            survivor.join().unwrap();
        });
    }
}

#[test]
fn a_peer_sees_the_end_of_a_host_that_exits() {
    use fiber_runtime::net::{TcpListener, TcpStream};

    if !alone() {
        return;
    }
    check(|| {
        let serve = || {
            let _connection = TcpListener::bind("0.0.0.0:80").unwrap().accept();
            exit(0)
        };
        Host::new("server").spawn(serve).detach();
        time::sleep(SECOND);
        assert_eq!(std::io::read_to_string(TcpStream::connect("server:80").unwrap()).unwrap(), "");
    });
}

#[test]
fn hosts_exit_on_several_threads_at_once_and_the_program_can_still_exit() {
    assert_exits(7, "", || {
        let exits = || {
            let restart = |host: &Host| assert!(host.spawn(|| exit(0)).join().is_err());
            crate::common::simulation(1)
                .hooks(false)
                .run(|| std::iter::repeat_n(&Host::new("one"), 200).for_each(restart));
        };
        thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(exits))));
        exit(7);
    });
}

#[test]
fn hosts_exit_while_other_data_has_the_address_of_errno() {
    use std::sync::atomic::{AtomicPtr, Ordering};

    static COPY: AtomicPtr<i32> = AtomicPtr::new(std::ptr::null_mut());
    assert_exits(7, "", || {
        // SAFETY: the call has no condition.
        let errno = || unsafe { libc::__errno_location() };
        let exits = move || {
            COPY.store(errno(), Ordering::Relaxed);
            exit(0)
        };
        crate::common::simulation(1).run(|| {
            for _ in 0..2 {
                assert!(Host::new("one").spawn(exits).join().is_err());
                assert_eq!(COPY.load(Ordering::Relaxed), errno());
            }
        });
        exit(7);
    });
}

#[test]
fn an_exit_outside_a_host_fails_the_run() {
    if !alone() {
        return;
    }
    for &end in EXITS {
        assert_fails(crate::common::simulation(7), &["outside a Host", "MOON_SEED=7"], || exit(0));
        assert_fails(crate::common::simulation(7), &["outside a Host", "MOON_SEED=7"], || {
            drop(spawn(end).join())
        });
    }
}

#[test]
fn an_exit_does_not_hide_a_panic() {
    if alone() {
        assert_fails(crate::common::simulation(7), &["during a panic", "MOON_SEED=7"], || {
            let fails = || {
                let _exits = OnDrop(|| exit(0));
                panic!("on purpose");
            };
            drop(Host::new("one").spawn(fails).join());
        });
    }
}

#[test]
fn an_exit_on_a_real_thread_is_no_success() {
    assert_exits(101, "on a real thread", || {
        crate::common::simulation(7).real_std().run(|| drop(thread::spawn(|| exit(0)).join()))
    });
}

#[test]
fn an_exit_inside_libc_is_no_success() {
    assert_exits(101, "MOON_SEED=7", || {
        // SAFETY: the format ends in a zero byte, and has no placeholder.
        crate::common::simulation(7).run(|| unsafe { errx(0, c"on purpose".as_ptr()) })
    });
}

#[test]
fn an_exit_in_a_signal_handler_ends_the_program() {
    extern "C" fn handle(_: i32) {
        _Exit(9)
    }
    assert_exits(9, "MOON_SEED=7", || {
        // SAFETY: the handler only exits.
        let raise = || unsafe {
            libc::signal(libc::SIGUSR1, handle as *const () as usize);
            libc::raise(libc::SIGUSR1)
        };
        crate::common::simulation(7).run(|| drop(Host::new("one").spawn(raise).join()));
    });
}

#[test]
fn an_abort_outside_a_host_names_its_seed() {
    assert_aborts(&["MOON_SEED=7"], || crate::common::simulation(7).run(|| abort()));
}

#[test]
fn a_stack_overflow_is_still_reported_after_an_exit() {
    fn recurse(depth: u64) -> u64 {
        if depth == u64::MAX { 0 } else { std::hint::black_box(recurse(depth + 1)) }
    }
    assert_aborts(&["has overflowed its stack", "MOON_SEED=7"], || {
        crate::common::simulation(7).run(|| {
            let host = Host::new("one");
            drop(host.spawn(|| exit(0)).join());
            drop(host.spawn(|| recurse(0)).join());
        });
    });
}

#[test]
fn a_forked_child_of_a_host_exits_by_itself() {
    // SAFETY: the child only exits, and the status lives through the call.
    let fork = || unsafe {
        let child = libc::fork();
        if child == 0 {
            libc::_exit(5);
        }
        let mut status = 0;
        assert_eq!(libc::waitpid(child, &raw mut status, 0), child);
        libc::WEXITSTATUS(status)
    };
    assert_eq!(crate::common::simulation(1).run(|| Host::new("one").spawn(fork).join().unwrap()), 5);
}
