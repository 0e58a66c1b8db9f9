//! The clocks and random numbers of `std`, and the calls that are refused.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use fiber_runtime::{hook, no_yield};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn the_clocks_are_those_of_the_host() {
    check(|| {
        let host = Host::new("wrong");
        host.set_date(UNIX_EPOCH - 2 * HOUR);
        host.set_drift(1000);
        let compare = || {
            thread::sleep(HOUR);
            assert_eq!(Instant::now(), time::now());
            assert_eq!(SystemTime::now(), time::date());
        };
        host.spawn(compare).join().unwrap();
        compare();
    });
}

#[test]
fn timeouts_expire_in_virtual_time() {
    fn receive() {
        assert_eq!(mpsc::channel::<()>().1.recv_timeout(HOUR), Err(mpsc::RecvTimeoutError::Timeout));
    }
    fn wait_in_c() {
        let mut condition = libc::PTHREAD_COND_INITIALIZER;
        let mut mutex = libc::PTHREAD_MUTEX_INITIALIZER;
        // SAFETY: all three values are initialised, and stay in this frame.
        unsafe {
            let end = libc::timespec { tv_sec: libc::time(std::ptr::null_mut()) + 3600, tv_nsec: 0 };
            libc::pthread_mutex_lock(&raw mut mutex);
            while libc::pthread_cond_timedwait(&raw mut condition, &raw mut mutex, &raw const end) == 0 {}
        }
    }
    let waits = [
        receive,
        wait_in_c,
        || no_yield(receive),
        || thread::park_timeout(HOUR),
        || drop(Condvar::new().wait_timeout_while(Mutex::new(()).lock().unwrap(), HOUR, |()| true)),
        || {
            assert!(
                parking_lot::Condvar::new()
                    .wait_for(&mut parking_lot::Mutex::new(()).lock(), HOUR)
                    .timed_out()
            )
        },
    ];
    for wait in waits {
        crate::common::simulation(1).run(|| {
            let began = Instant::now();
            wait();
            assert_eq!(began.elapsed().as_millis(), HOUR.as_millis());
        });
    }
}

#[test]
fn a_loop_that_watches_the_clock_ends() {
    crate::common::simulation(1).run(|| {
        let began = Instant::now();
        while began.elapsed() < SECOND / 10 {}
        assert_eq!(time::now() - began, SECOND / 10);
    });
}

#[test]
fn the_order_of_a_hash_set_follows_the_seed_on_any_thread() {
    let order =
        |seed| crate::common::simulation(seed).run(|| Vec::from_iter((0..64).collect::<HashSet<u32>>()));
    assert_eq!(order(1), order(1));
    assert_eq!(order(1), thread::spawn(move || order(1)).join().unwrap());
    assert_ne!(order(1), order(2));
}

#[test]
fn the_keys_of_hash_maps_are_random_again_after_a_run() {
    let after_a_run = || {
        crate::common::simulation(1).run(RandomState::new);
        RandomState::new().hash_one(0)
    };
    assert_ne!(after_a_run(), after_a_run());
}

#[test]
fn getrandom_follows_the_seed_however_it_is_called() {
    type GetRandom = unsafe extern "C" fn(*mut u64, usize, u32) -> isize;
    let draw = || {
        let mut words = [0_u64; 3];
        // SAFETY: each call gets eight bytes, and the function has this type.
        unsafe {
            libc::getrandom((&raw mut words[0]).cast(), 8, 0);
            libc::syscall(libc::SYS_getrandom, &raw mut words[1], 8_usize, 0);
            let found = libc::dlsym(libc::RTLD_DEFAULT, c"getrandom".as_ptr());
            std::mem::transmute::<*mut libc::c_void, GetRandom>(found)(&raw mut words[2], 8, 0);
        }
        words
    };
    assert_eq!(crate::common::simulation(1).run(draw), crate::common::simulation(1).run(draw));
    let others =
        [crate::common::simulation(1).run(draw), crate::common::simulation(2).run(draw), draw(), draw()];
    assert_eq!(others.as_flattened().iter().collect::<HashSet<_>>().len(), 12);
}

#[test]
fn what_is_not_simulated_fails_the_run_even_if_its_error_is_ignored() {
    assert_fails(crate::common::simulation(1), &["UDP", "Use TCP"], || {
        drop(std::net::UdpSocket::bind("127.0.0.1:0"))
    });
    assert_fails(crate::common::simulation(1), &["Unix socket"], || {
        drop(std::os::unix::net::UnixDatagram::unbound())
    });
    let parts = ["thread::spawn", "fiber_runtime::spawn", "threads_as_fibers"];
    assert_fails(crate::common::simulation(1), &parts, || drop(thread::Builder::new().spawn(|| ())));
    assert_fails(crate::common::simulation(1), &parts, || thread::scope(|scope| drop(scope.spawn(|| ()))));
    assert_fails(crate::common::simulation(1), &["epoll_ctl"], || {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut source = mio::unix::SourceFd(&std::os::fd::AsRawFd::as_raw_fd(&listener));
        drop(mio::Poll::new().unwrap().registry().register(
            &mut source,
            mio::Token(0),
            mio::Interest::READABLE,
        ));
    });
}

#[test]
fn a_test_can_choose_the_real_system() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let real = || {
        std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(Instant::now() <= thread::spawn(Instant::now).join().unwrap());
    };
    crate::common::simulation(1).real_std().run(real);
    crate::common::simulation(1).hooks(false).run(real);
    crate::common::simulation(1).run(|| hook::disabled(real));
}
