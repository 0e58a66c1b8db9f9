//! The default stack and its cost, and what happens when the kernel has no room for more stacks.

use std::hint::black_box;
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::net::{Acceptor, TcpListener, TcpStream};
use fiber_runtime::sync::Barrier;
use fiber_runtime::{FiberBuilder, JoinHandle, park, spawn, stacks};

use crate::common::child::{alone, child, is_child};
use crate::common::simulation;
use crate::common::{in_millis, older_kernel, on_fibers, runtime, wait_for};

const DEFAULT: usize = 1 << 20;

/// Touches `bytes` of stack.
#[inline(never)]
fn descend(bytes: usize) {
    fn until(address: usize) {
        let frame = black_box([1_u8; 1024]);
        if frame.as_ptr().addr() > address {
            until(address);
        }
        black_box(&frame);
    }
    until(black_box(&raw const bytes).addr() - bytes);
}

/// Returns the bytes of a line of `/proc/self/status`.
fn status(name: &str) -> usize {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.split_whitespace().next().unwrap().parse::<usize>().unwrap() << 10
}

/// Fibers that are parked.
struct Crowd {
    parked: Vec<JoinHandle<()>>,
    /// The errors of those that have not started.
    errors: Vec<String>,
}

impl Crowd {
    fn gather(count: usize, stack: usize) -> Crowd {
        let started = Arc::new(AtomicUsize::new(0));
        let start = |_| {
            let started = Arc::clone(&started);
            FiberBuilder::new().name("crowd").stack_size(stack).spawn(move || {
                started.fetch_add(1, Ordering::SeqCst);
                park();
            })
        };
        let all: Vec<_> = (0..count).map(start).collect();
        let ended = || all.iter().filter(|fiber| fiber.is_finished()).count();
        wait_for("all fibers to start or fail", || started.load(Ordering::SeqCst) + ended() == count);
        let (failed, parked): (Vec<_>, _) = all.into_iter().partition(JoinHandle::is_finished);
        Crowd { parked, errors: failed.into_iter().map(|it| it.join().unwrap_err().to_string()).collect() }
    }

    fn dismiss(self) {
        self.parked.iter().for_each(|fiber| fiber.fiber().unpark());
        self.parked.into_iter().for_each(|fiber| fiber.join().unwrap());
    }
}

#[test]
fn the_default_stack_has_a_mebibyte_in_runtimes_and_simulations() {
    let deep = || spawn(|| descend(DEFAULT - (16 << 10))).join().is_ok();
    assert!(on_fibers(1, deep));
    assert!(simulation(0).run(deep));
}

#[test]
fn a_parked_fiber_takes_at_most_8_kib_with_its_page_tables() {
    const COUNT: usize = 2000;
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    if !alone() {
        return;
    }
    let each = on_fibers(1, || {
        let memory = || status("RssAnon:") + status("VmPTE:");
        let before = memory();
        let wait = || {
            STARTED.fetch_add(1, Ordering::SeqCst);
            park();
        };
        let parked: Vec<_> = (0..COUNT).map(|_| spawn(wait)).collect();
        wait_for("all to start", || STARTED.load(Ordering::SeqCst) == COUNT);
        let each = (memory() - before) / COUNT;
        Crowd { parked, errors: Vec::new() }.dismiss();
        each
    });
    assert!((4 << 10..=8 << 10).contains(&each), "{each} bytes");
}

#[test]
fn an_idle_worker_gives_back_stacks_that_were_used_deeply() {
    const COUNT: usize = 128;
    if !alone() {
        return;
    }
    let runtime = runtime(1);
    let together = Arc::new(Barrier::new(COUNT));
    let start = |_| {
        let together = Arc::clone(&together);
        runtime.spawn(move || {
            descend(DEFAULT - (16 << 10));
            together.wait();
        })
    };
    let before = status("RssAnon:");
    (0..COUNT).map(start).collect::<Vec<_>>().into_iter().for_each(|fiber| fiber.join().unwrap());
    // The worker keeps 32 MiB, and the depot 64 MiB.
    wait_for("the memory to return", || status("RssAnon:") < before + (100 << 20));
}

#[test]
fn under_a_limit_of_address_space_stacks_leave_room_for_the_heap() {
    if !alone() {
        return;
    }
    // Otherwise a thread that starts late reserves an arena of 64 MiB while the test counts.
    // SAFETY: the call only sets a parameter of the allocator.
    assert_eq!(unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) }, 1);
    on_fibers(1, || {
        let bytes = (status("VmSize:") + (512 << 20)) as u64;
        let limit = libc::rlimit { rlim_cur: bytes, rlim_max: bytes };
        // SAFETY: the structure lives through the call.
        assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_AS, &raw const limit) }, 0);
        let crowd = Crowd::gather(1000, DEFAULT);
        assert!(crowd.parked.len() > 400 && crowd.errors[0].contains("ulimit -v"), "{}", crowd.errors[0]);
        Vec::<u8>::new().try_reserve(100 << 20).unwrap();
        crowd.dismiss();
        assert!(Crowd::gather(20, 16 << 20).errors.is_empty(), "unused stacks make room for larger ones");
    });
}

#[test]
fn an_older_kernel_has_its_first_fiber_without_a_stack_reported_with_the_remedy() {
    if is_child() {
        if older_kernel::imitate(4000) {
            on_fibers(2, || Crowd::gather(3000, DEFAULT).dismiss());
        }
        return;
    }
    let output = child().output().unwrap();
    let (said, logged) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    print!("{said}");
    assert!(output.status.success(), "{logged}");
    let is_reported = logged.starts_with("fiber-runtime: no stack for fiber 'crowd'")
        && logged.contains("`sysctl -w vm.max_map_count=");
    assert!(is_reported || said.contains("skipped: "), "{logged}");
}

#[test]
fn an_older_kernel_keeps_mappings_for_the_rest_of_the_program() {
    if !alone() || !older_kernel::imitate(4000) {
        return;
    }
    on_fibers(2, || {
        stacks::check_room(1000).unwrap();
        assert!(stacks::check_room(3000).unwrap_err().to_string().contains("vm.max_map_count="));
        let crowd = Crowd::gather(3000, DEFAULT);
        assert!((1300..1500).contains(&crowd.parked.len()), "{} have started", crowd.parked.len());
        assert!(crowd.errors.iter().all(|error| error.contains("vm.max_map_count=")));
        assert!(stacks::check_room(1).is_err() && stacks::check_reserve(1).is_err());
        assert!(older_kernel::take_mappings(800));
        assert_eq!(fiber_runtime::offload(|| 7), 7);
        crowd.dismiss();
        stacks::check_reserve(50).unwrap();
    });
}

#[test]
fn an_older_kernel_uses_the_mappings_of_ended_fibers_for_other_sizes() {
    if !alone() || !older_kernel::imitate(4000) {
        return;
    }
    on_fibers(1, || {
        for stack in [16 << 10, DEFAULT, 64 << 10] {
            let crowd = Crowd::gather(2000, stack);
            assert!(crowd.parked.len() > 1300, "{} stacks of {stack} bytes", crowd.parked.len());
            crowd.dismiss();
        }
    });
}

#[test]
fn an_older_kernel_guards_the_last_stack_too() {
    if is_child() {
        if older_kernel::imitate(4000) {
            on_fibers(1, || {
                let mut crowd = Crowd::gather(2000, DEFAULT);
                let last = crowd.parked.pop().unwrap();
                Crowd { parked: vec![last], errors: Vec::new() }.dismiss();
                spawn(|| descend(DEFAULT + 4096)).join().unwrap();
            });
        }
        return;
    }
    let output = child().output().unwrap();
    let (said, logged) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    print!("{said}");
    assert!(logged.contains("overflowed its stack of 1024 KiB") || said.contains("skipped: "), "{logged}");
}

#[test]
fn an_older_kernel_lets_an_acceptor_wait_for_stacks() {
    if !alone() || !older_kernel::imitate(4000) {
        return;
    }
    on_fibers(1, || {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let greet = |(mut stream, _): (TcpStream, _)| stream.write_all(b"hello").unwrap();
        spawn(move || Acceptor::new(listener).serve(greet)).detach();
        fiber_runtime::yield_now();
        let crowd = Crowd::gather(2000, DEFAULT);
        let mut client = TcpStream::connect(address).unwrap();
        client.set_read_deadline(Some(in_millis(50)));
        assert!(client.read(&mut [0]).is_err(), "the connection stays open, and is not served");
        crowd.dismiss();
        client.set_read_deadline(None);
        assert_eq!(std::io::read_to_string(client).unwrap(), "hello");
    });
}
