//! Checks that the calls of shared libraries in C and Rust reach the hooks of a program that loads
//! them. Also checks the report when the hooks are not reached, because the runtime itself is in a
//! shared library.
//!
//! The other tests and `.ci/steps/outside-programs` show that the program's own calls reach the
//! hooks, in every kind of build.

use std::ffi::{CString, OsStr, c_void};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::child::{child, is_child};
use crate::common::on_fibers;
use fiber_runtime::{FiberBuilder, spawn};

/// The functions of a library, which is never unloaded.
#[derive(Clone, Copy)]
struct Library {
    exchange: extern "C" fn(i32, u32) -> u32,
    nap: extern "C" fn(u32) -> i32,
    /// Only the library in C has it.
    deep: Option<extern "C" fn(u32) -> u32>,
}

fn open(path: &Path) -> Library {
    let name = CString::new(path.as_os_str().as_bytes()).unwrap();
    // SAFETY: the library was made from the sources beside this file, and has no initialisers.
    let library = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
    assert!(!library.is_null(), "dlopen of {}", path.display());
    // SAFETY: the library is open, the names are C strings.
    let (exchange, nap) =
        unsafe { (libc::dlsym(library, c"exchange".as_ptr()), libc::dlsym(library, c"nap".as_ptr())) };
    assert!(!exchange.is_null() && !nap.is_null());
    // SAFETY: as above.
    let deep = unsafe { libc::dlsym(library, c"deep".as_ptr()) };
    // SAFETY: the sources define the functions with these signatures; null is `None`.
    unsafe {
        Library {
            exchange: std::mem::transmute::<*mut c_void, extern "C" fn(i32, u32) -> u32>(exchange),
            nap: std::mem::transmute::<*mut c_void, extern "C" fn(u32) -> i32>(nap),
            deep: std::mem::transmute::<*mut c_void, Option<extern "C" fn(u32) -> u32>>(deep),
        }
    }
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/linking").join(name)
}

/// Runs a compiler, which is there wherever Rust programs are linked.
fn compile(command: &mut Command, output: &Path) -> PathBuf {
    let result = command.arg("-o").arg(output).output().unwrap();
    assert!(result.status.success(), "{command:?}: {}", String::from_utf8_lossy(&result.stderr));
    output.to_owned()
}

fn c_library(directory: &Path) -> PathBuf {
    let mut cc = c_compiler();
    compile(
        cc.args(["-shared", "-fPIC", "-O1", "-fno-stack-clash-protection"]).arg(source("c_library.c")),
        &directory.join("c_library.so"),
    )
}

fn rust_library(directory: &Path) -> PathBuf {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args(["--crate-type", "cdylib", "--edition", "2024", "-O"]).arg(source("rust_library.rs"));
    compile(&mut rustc, &directory.join("rust_library.so"))
}

/// Both ends of a conversation are fibers of one worker, so it goes on only if the library's calls
/// park them.
fn converse(library: Library) {
    const ROUNDS: u32 = 40;
    const PAIRS: usize = 20;
    let rounds: Vec<u32> = on_fibers(1, move || {
        let fibers: Vec<_> = (0..PAIRS)
            .map(|_| {
                let (mine, mut its) = UnixStream::pair().unwrap();
                let answering = spawn(move || (library.exchange)(mine.as_raw_fd(), ROUNDS));
                spawn(move || {
                    let mut byte = [1];
                    for round in 0..ROUNDS {
                        its.write_all(&byte).unwrap();
                        its.read_exact(&mut byte).unwrap();
                        assert_eq!(u32::from(byte[0]), round + 2);
                    }
                    answering.join().unwrap()
                })
            })
            .collect();
        fibers.into_iter().map(|fiber| fiber.join().unwrap()).collect()
    });
    assert_eq!(rounds, vec![ROUNDS; PAIRS]);
}

fn sleep_together(library: Library) {
    const NAP: Duration = Duration::from_millis(200);
    const NAPS: u32 = 30;
    let took = on_fibers(1, move || {
        let start = Instant::now();
        crate::common::wait_together(NAPS, move |_| assert_eq!((library.nap)(NAP.as_millis() as u32), 0));
        start.elapsed()
    });
    assert!(took >= NAP, "slept {took:?}");
}

#[test]
fn a_c_library_opened_at_run_time_parks_the_fibers_that_call_it() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&c_library(directory.path()));
    converse(library);
    sleep_together(library);
}

#[test]
fn no_fiber_gets_a_library_whose_constructor_still_waits() {
    let directory = tempfile::tempdir().unwrap();
    let mut cc = c_compiler();
    cc.args(["-shared", "-fPIC"]).arg(source("slow_constructor.c"));
    let path = compile(&mut cc, &directory.path().join("slow.so"));
    let name = CString::new(path.as_os_str().as_bytes()).unwrap();
    // SAFETY: the names are C strings, and the library defines an `int` of this name.
    let is_ready = move || unsafe {
        let library = libc::dlopen(name.as_ptr(), libc::RTLD_NOW);
        assert!(!library.is_null());
        libc::dlsym(library, c"is_ready".as_ptr()).cast::<i32>().read()
    };
    let found = on_fibers(1, move || [is_ready.clone(), is_ready].map(spawn).map(|it| it.join().unwrap()));
    assert_eq!(found, [1, 1]);
}

#[test]
fn a_rust_library_with_its_own_std_parks_the_fibers_that_call_it() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&rust_library(directory.path()));
    converse(library);
    sleep_together(library);
}

#[test]
fn large_frames_of_c_code_end_in_the_guard_of_a_large_stack() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&c_library(directory.path()));
    let deep = library.deep.unwrap();
    let run = move |depth| {
        on_fibers(1, move || {
            // Its neighbours' stacks are there, too, and must not be written to.
            let neighbours: Vec<_> = (0..8)
                .map(|_| FiberBuilder::new().stack_size(256 << 10).spawn(fiber_runtime::yield_now))
                .collect();
            let deep = FiberBuilder::new().name("deep").stack_size(256 << 10).spawn(move || deep(depth));
            let sum = deep.join().unwrap();
            neighbours.into_iter().for_each(|neighbour| neighbour.join().unwrap());
            sum
        })
    };
    if is_child() {
        unreachable!("the overflow gave {}", run(20));
    }
    assert_eq!(run(3), 1 + 2 + 3, "what fits works");
    let child = child().output().unwrap();
    let said = String::from_utf8_lossy(&child.stderr);
    assert_eq!(child.status.signal(), Some(libc::SIGABRT), "{said}");
    assert!(said.contains("fiber 'deep' (#") && said.contains("overflowed its stack of 256 KiB"), "{said}");
}

fn c_compiler() -> Command {
    let mut cc = Command::new("cc");
    cc.arg("-std=gnu23");
    cc
}

/// The example of that name, in the folder of this test's profile.
fn runtime_in_library() -> Option<PathBuf> {
    let program = std::env::current_exe().unwrap();
    let library = program
        .ancestors()
        .find(|it| it.ends_with("build"))?
        .with_file_name("examples/libruntime_in_library.so");
    if !library.exists() {
        println!(
            "skipped: {} was not built (cargo test builds it, cargo test --test does not)",
            library.display()
        );
        return None;
    }
    Some(library)
}

fn ask_host(preload: &OsStr) -> Option<String> {
    let library = runtime_in_library()?;
    let directory = tempfile::tempdir().unwrap();
    let mut cc = c_compiler();
    let host = compile(cc.arg(source("host.c")).arg("-ldl"), &directory.path().join("host"));
    let mut run = Command::new(host);
    if !preload.is_empty() {
        run.env("LD_PRELOAD", preload);
    }
    let result = run.arg(&library).output().unwrap();
    let said = String::from_utf8_lossy(&result.stdout).into_owned();
    assert!(result.status.success(), "{said}{}", String::from_utf8_lossy(&result.stderr));
    Some(said + &String::from_utf8_lossy(&result.stderr))
}

#[test]
fn a_runtime_in_a_library_that_comes_after_libc_says_that_its_hooks_are_not_in_place() {
    let Some(said) = ask_host(OsStr::new("")) else { return };
    assert!(said.contains("10 fibers slept; std's calls of `recv` do not arrive in fiber-runtime"), "{said}");
    assert!(said.contains("libc.so"), "it names the library that has the calls: {said}");
    let warnings = said.lines().filter(|line| line.starts_with("fiber-runtime: std's calls")).count();
    assert_eq!(warnings, 1, "the start of the runtime says so by itself: {said}");
}

#[test]
fn a_runtime_in_a_library_that_comes_before_libc_has_its_hooks_in_place() {
    let Some(library) = runtime_in_library() else { return };
    let Some(said) = ask_host(library.as_os_str()) else { return };
    assert_eq!(said, "10 fibers slept; hooks in place\n");
}
