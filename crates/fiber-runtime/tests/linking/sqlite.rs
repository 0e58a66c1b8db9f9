//! The system's SQLite, loaded at run time, lets fibers share a connection. It guards that with a
//! recursive mutex, and sleeps under the mutex while another connection writes.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::common::{on_fibers, wait_for};
use fiber_runtime::spawn;

/// The flags `READWRITE`, `CREATE` and `FULLMUTEX` of `sqlite3_open_v2`.
const SHARED_AND_WRITABLE: c_int = 0x2 | 0x4 | 0x1_0000;

type Row = extern "C" fn(&AtomicUsize, c_int, usize, usize) -> c_int;

/// Returns a function of SQLite.
///
/// # Safety
/// `F` is the type of that function.
unsafe fn function<F>(name: &CStr) -> F {
    // SAFETY: both names are C strings, and the caller meets this function's conditions.
    unsafe {
        let library = libc::dlopen(c"libsqlite3.so.0".as_ptr(), libc::RTLD_NOW);
        assert!(!library.is_null(), "libsqlite3 is installed");
        std::mem::transmute_copy::<*mut c_void, F>(&libc::dlsym(library, name.as_ptr()))
    }
}

fn connect(path: &CStr) -> usize {
    let mut connection = 0;
    // SAFETY: these are the types of SQLite's functions.
    unsafe {
        let open: extern "C" fn(*const c_char, &mut usize, c_int, usize) -> c_int =
            function(c"sqlite3_open_v2");
        let set_timeout: extern "C" fn(usize, c_int) -> c_int = function(c"sqlite3_busy_timeout");
        assert_eq!(open(path.as_ptr(), &mut connection, SHARED_AND_WRITABLE, 0), 0);
        assert_eq!(set_timeout(connection, 30_000), 0);
    }
    connection
}

/// Executes a statement, and returns the number of its rows.
fn execute(connection: usize, statement: &CStr) -> usize {
    extern "C" fn count(rows: &AtomicUsize, _: c_int, _: usize, _: usize) -> c_int {
        rows.fetch_add(1, SeqCst);
        0
    }
    type Execute = extern "C" fn(usize, *const c_char, Row, &AtomicUsize, usize) -> c_int;

    let rows = AtomicUsize::new(0);
    // SAFETY: this is the type of SQLite's function.
    let execute: Execute = unsafe { function(c"sqlite3_exec") };
    assert_eq!(execute(connection, statement.as_ptr(), count, &rows, 0), 0, "{statement:?}");
    rows.into_inner()
}

#[test]
fn fibers_that_share_a_connection_of_sqlite_lose_no_row() {
    static BEGUN: AtomicUsize = AtomicUsize::new(0);

    let folder = tempfile::tempdir().unwrap();
    let path = CString::new(folder.path().join("sales").as_os_str().as_bytes()).unwrap();
    let [shared, other] = [connect(&path), connect(&path)];
    execute(shared, c"pragma synchronous = off; create table sales(amount)");
    let rows = on_fibers(1, move || {
        execute(other, c"begin immediate");
        let insert = move || (BEGUN.fetch_add(1, SeqCst), execute(shared, c"insert into sales values(1)"));
        let writers = Vec::from_iter((0..20).map(|_| spawn(insert)));
        wait_for("all fibers to begin", || BEGUN.load(SeqCst) == 20);
        execute(other, c"commit");
        writers.into_iter().for_each(|writer| _ = writer.join().unwrap());
        execute(shared, c"select amount from sales")
    });
    assert_eq!(rows, 20);
}
