//! Finds the server that tests run as a process.
//!
//! The environment variable `KVSERVER` names it, for example `target/release/kvserver`. A relative
//! path starts at the root of the workspace. Without the variable, tests run the server of their
//! own build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

/// Returns the path of the server under test.
///
/// Cargo builds a program only for the tests of its own package. `cargo test --workspace` does that
/// before any test runs. After a narrower command, this function builds a server that is missing or
/// older than its sources.
///
/// # Panics
/// If `KVSERVER` names no file, or if the build fails.
pub fn server() -> &'static Path {
    static SERVER: OnceLock<PathBuf> = OnceLock::new();
    SERVER.get_or_init(|| named_server().unwrap_or_else(built_server))
}

/// Returns the server that `KVSERVER` names, if the variable is set.
///
/// # Panics
/// If it names no file.
pub fn named_server() -> Option<PathBuf> {
    let path = workspace().join(std::env::var_os("KVSERVER").filter(|path| !path.is_empty())?);
    assert!(path.is_file(), "KVSERVER names {}, which is no file", path.display());
    Some(path)
}

/// The folder of the built programs, `target/<profile>`. Cargo puts tests into its folder `build`.
pub fn program_folder() -> PathBuf {
    let executable = std::env::current_exe().expect("the path of the running test is known");
    let build = executable.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(Path::parent).expect("cargo puts tests below the profile's folder").to_owned()
}

/// The root of the workspace.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the kit lies in tests/kit")
}

fn built_server() -> PathBuf {
    let folder = program_folder();
    let path = folder.join("kvserver");
    let built = fs::metadata(&path).and_then(|file| file.modified()).ok();
    if built.is_none_or(|built| newest_source(&workspace().join("crates")) > built) {
        build(&folder);
    }
    assert!(path.is_file(), "{} was not built", path.display());
    path
}

/// Returns the time of the last change in `folder` that can affect a program.
fn newest_source(folder: &Path) -> SystemTime {
    let mut newest = SystemTime::UNIX_EPOCH;
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.file_stem().is_some_and(|name| name == "tests" || name == "examples") {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            newest = newest.max(newest_source(&path));
        } else if path
            .extension()
            .is_some_and(|kind| ["rs", "proto", "lua", "h"].iter().any(|it| kind == *it))
        {
            newest = newest.max(entry.metadata().and_then(|file| file.modified()).unwrap_or(newest));
        }
    }
    newest
}

fn build(folder: &Path) {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(workspace()).args(["build", "--package", "kvserver", "--bin", "kvserver"]);
    // Build scripts watch what cargo passes to this test about its package, so libraries would be
    // compiled again, and once more by the next `cargo test`.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|it| it.starts_with("CARGO_PKG_") || it.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    if folder.file_name().is_some_and(|profile| profile == "release") {
        command.arg("--release");
    }
    eprintln!("building the server under test: {command:?}");
    let status = command.status().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(status.success(), "the server under test was not built: {command:?} ended with {status}");
}
