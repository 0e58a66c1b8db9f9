//! The rules of CONTRIBUTING.md that a program can check: the dependencies between the crates and
//! their modules, the purity of the Raft core, the places of `unsafe`, text that no file may
//! contain, and links, paths and commands in documents.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

#[path = "tidy/circles.rs"]
mod circles;
#[path = "tidy/documents.rs"]
mod documents;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/sentences.rs"]
mod sentences;
#[path = "tidy/words.rs"]
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Longer files hold more than one mechanism.
const MOST_LINES: usize = 900;

/// The most lines in the folder `src` of a crate of the store.
const MOST_CRATE_LINES: usize = 40_000;

/// The crates of the key-value store, from the lowest to the highest.
const KV_CRATES: [&str; 17] = [
    "kv-protocol",
    "kv-client",
    "kv-alloc",
    "kv-lua",
    "kv-values",
    "kv-script",
    "kv-store",
    "kv-process",
    "kv-config",
    "kv-archive",
    "kv-node",
    "kv-listeners",
    "kv-admin",
    "kv-transfer",
    "kv-ctl",
    "kv-drop-in",
    "kvserver",
];

/// One source file or document of the workspace.
struct Source {
    /// Relative to the workspace.
    path: String,
    text: String,
}

impl Source {
    /// Numbered lines without their `//` comments; a `//` in a string cuts the line, too, which
    /// does no harm here.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(n, line)| (n + 1, line.split("//").next().unwrap_or("")))
    }
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Folders that programs write.
const WRITTEN: [&str; 2] = ["data", "target"];

/// The files with an extension in a folder of the workspace and below.
fn files(folder: &str, extension: &str) -> Vec<Source> {
    fn walk(folder: &Path, root: &Path, extension: &str, found: &mut Vec<Source>) {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let name = path.file_name().unwrap().to_string_lossy();
            if path.is_symlink() {
                // A page that a package takes along is checked where it is.
                continue;
            }
            if path.is_dir() {
                if !name.starts_with('.') && !WRITTEN.contains(&&*name) {
                    walk(&path, root, extension, found);
                }
            } else if path.extension().is_some_and(|it| it == extension) {
                let text = fs::read_to_string(&path).unwrap();
                let path = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
                found.push(Source { path, text });
            }
        }
    }
    let root = workspace();
    let mut found = Vec::new();
    walk(&root.join(folder), &root, extension, &mut found);
    found
}

fn sources() -> Vec<Source> {
    let all = ["crates", "bench", "tests"].iter().flat_map(|folder| files(folder, "rs"));
    let found: Vec<Source> = all.filter(|source| !source.path.contains("/generated/")).collect();
    assert!(found.len() > 10, "found only {} source files", found.len());
    found
}

/// Fails with all complaints at once, so that one run shows everything that must be corrected.
#[track_caller]
fn assert_none(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} complaints:\n{}", complaints.len(), complaints.join("\n"));
}

#[test]
fn every_file_opens_with_its_documentation() {
    let bare = sources().into_iter().filter(|source| !source.text.starts_with("//!"));
    assert_none(&bare.map(|source| format!("{} does not open with //!", source.path)).collect::<Vec<_>>());
}

#[test]
fn no_file_holds_more_than_one_mechanism_can_need() {
    let lengths = sources().into_iter().map(|source| (source.text.lines().count(), source.path));
    let long = lengths.filter(|(lines, _)| *lines > MOST_LINES);
    assert_none(&long.map(|(lines, path)| format!("{path} has {lines} lines")).collect::<Vec<_>>());
}

/// Tables, drawings, code and addresses may be wider.
#[test]
fn comments_are_at_most_100_columns_wide() {
    let is_drawing = |text: &str| {
        let is_line = |letter: char| ('\u{2190}'..='\u{25ff}').contains(&letter);
        text.starts_with('|') || text.contains("  ") || text.contains("://") || text.contains(is_line)
    };
    let mut complaints = Vec::new();
    for source in sources() {
        let mut is_code = false;
        for (number, line) in source.text.lines().enumerate() {
            let Some(text) = line.trim_start().strip_prefix("//") else {
                is_code = false;
                continue;
            };
            let text = text.trim_start_matches(['/', '!']).trim();
            is_code ^= text.starts_with("```");
            if !is_code && line.chars().count() > 100 && !is_drawing(text) {
                complaints.push(format!("{}:{}", source.path, number + 1));
            }
        }
    }
    assert_none(&complaints);
}

#[test]
fn no_file_is_unfinished() {
    // Joined here, so that this file does not contain them.
    let markers = [
        concat!("to", "do!"),
        concat!("TO", "DO"),
        concat!("unimple", "mented!"),
        concat!("FIX", "ME"),
        concat!("XX", "X"),
        concat!("#[ig", "nore"),
        // A path of the machine it was written on.
        concat!("/wo", "rk/"),
    ];
    let mut complaints = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            for marker in markers.iter().filter(|marker| line.contains(**marker)) {
                complaints.push(format!("{}:{}: {marker}", source.path, number + 1));
            }
        }
    }
    assert_none(&complaints);
}

/// The libraries that start a runtime, in their file `runtime.rs`. The others forbid unsafe code.
const START_A_RUNTIME: [&str; 5] =
    ["crates/kv-client", "crates/kv-process", "bench", "tests/libraries", "tests/heavy-libraries"];

#[test]
fn unsafe_code_outside_its_three_crates_only_starts_a_runtime() {
    let forms =
        ["unsafe {", "unsafe{", "unsafe fn", "unsafe impl", "unsafe trait", "unsafe extern", "#[unsafe("];
    let mut complaints = Vec::new();
    let allowed = ["crates/fiber-runtime/", "crates/kv-alloc/", "crates/kv-lua/"];
    let outside = |source: &Source| !allowed.iter().any(|folder| source.path.starts_with(folder));
    for source in sources().into_iter().filter(outside).filter(|source| source.path != "tests/tests/tidy.rs")
    {
        for (number, line) in source.code() {
            let is_entry = [".start() }", "{ Sim::with_seed(", "{ Explorer::with_seeds("];
            let starts_a_runtime =
                line.matches("unsafe").count() == 1 && is_entry.iter().any(|entry| line.contains(entry));
            if !starts_a_runtime && forms.iter().any(|form| line.contains(form)) {
                complaints.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
        if let Some(library) = source.path.strip_suffix("/src/lib.rs") {
            let lint =
                if START_A_RUNTIME.contains(&library) { "deny(unsafe_code)" } else { "forbid(unsafe_code)" };
            if !source.text.contains(lint) {
                complaints.push(format!("{} lacks {lint}", source.path));
            }
        }
    }
    assert_none(&complaints);
}

#[test]
fn raft_core_is_pure() {
    let forbidden = [
        ("std::time", "reads a clock"),
        ("std::net", "does I/O"),
        ("std::fs", "does I/O"),
        ("std::io", "does I/O"),
        ("std::thread", "starts threads"),
        ("std::env", "reads its surroundings"),
        ("Instant", "reads a clock"),
        ("SystemTime", "reads a clock"),
        ("HashMap", "has an order that changes from run to run"),
        ("HashSet", "has an order that changes from run to run"),
        ("fiber_runtime", "knows the runtime"),
        ("fiber_rpc", "knows the transport"),
        ("println!", "does I/O"),
    ];
    let mut complaints = Vec::new();
    let core = |source: &Source| source.path.starts_with("crates/raft-core/src/core/");
    let core: Vec<Source> = sources().into_iter().filter(core).collect();
    assert!(core.len() >= 5, "the core has moved: {} files", core.len());
    for source in core {
        for (number, line) in source.code() {
            // A `Duration` is only a number; it reads no clock.
            let line = line.replace("std::time::Duration", "");
            for (word, why) in forbidden.iter().filter(|(word, _)| line.contains(word)) {
                complaints.push(format!("{}:{number}: `{word}` {why}", source.path));
            }
            if line.replace("crate::core", "").contains("crate::") {
                complaints.push(format!("{}:{number}: imports from outside the core", source.path));
            }
        }
    }
    assert_none(&complaints);
}

/// Returns the files in the folders `src` of some crates.
fn sources_of(crates: &[&str]) -> Vec<Source> {
    crates.iter().flat_map(|name| files(&format!("crates/{name}/src"), "rs")).collect()
}

#[test]
fn no_crate_of_the_store_is_too_long() {
    for name in KV_CRATES {
        let lines: usize = sources_of(&[name]).iter().map(|source| source.text.lines().count()).sum();
        assert!(lines <= MOST_CRATE_LINES, "{name} has {lines} lines");
    }
}

/// One filter, such as `kvserver=debug`, covers all crates of a node.
#[test]
fn log_events_of_a_node_have_targets_in_kvserver() {
    let internal =
        Vec::from_iter(KV_CRATES.into_iter().filter(|name| !["kv-client", "kvserver"].contains(name)));
    let mut complaints = Vec::new();
    for source in sources_of(&internal).iter().filter(|source| !source.path.contains("tests")) {
        for level in ["trace", "debug", "info", "warn", "error"] {
            let opening = format!("tracing::{level}!(");
            if source
                .text
                .split(&opening)
                .skip(1)
                .any(|rest| !rest.trim_start().starts_with("target: \"kvserver::"))
            {
                complaints.push(format!("{}: `{level}!` names no target in kvserver", source.path));
            }
        }
    }
    assert_none(&complaints);
}

#[test]
fn the_store_has_no_socket_file_clock_or_thread() {
    let io = ["net::", "::net", "fs::", "::fs", "std::env", "std::process", "kv_protocol::wire"];
    let clocks = ["runtime::time", "time::now", "time::date", "Instant::now", "SystemTime", ".elapsed()"];
    let threads = ["std::thread", "spawn(", "offload(", "sleep("];
    let forbidden = [&io[..], &clocks, &threads].concat();
    let mut complaints = Vec::new();
    for source in sources_of(&["kv-values", "kv-script", "kv-store"]) {
        if source.path.contains("tests") || source.path.ends_with("redis/manual.rs") {
            continue;
        }
        for (number, line) in source.code().take_while(|(_, line)| *line != "mod tests {") {
            // It only counts the cores.
            let line = line.replace("std::thread::available_parallelism", "");
            if forbidden.iter().any(|word| line.contains(word)) {
                complaints.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    assert_none(&complaints);
}

#[test]
fn a_node_reads_no_clock_and_no_seed_that_the_simulator_cannot_replace() {
    let forbidden = ["Instant::now", "SystemTime::now", ".elapsed()", "RandomState", "foldhash", "urandom"];
    let not_simulated = ["bin/", "logging/", "traces/", "daemon/signals.rs", "hash.rs"];
    let mut complaints = Vec::new();
    let of_a_node = KV_CRATES.into_iter().filter(|name| !["kv-ctl", "kv-transfer"].contains(name));
    for source in sources_of(&Vec::from_iter(of_a_node)) {
        let (_, path) = source.path.split_once("/src/").unwrap();
        if path.contains("tests") || not_simulated.iter().any(|start| path.starts_with(start)) {
            continue;
        }
        for (number, line) in source.code().take_while(|(_, line)| *line != "mod tests {") {
            let has_std_map = line.contains("std::collections") && line.contains("Hash");
            if has_std_map || forbidden.iter().any(|word| line.contains(word)) {
                complaints.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    assert_none(&complaints);
}

/// The workspace's crates that each manifest names, by section.
fn edges(manifest: &str) -> BTreeMap<String, Vec<String>> {
    let ours =
        ["fiber-runtime", "fiber-rpc", "fiber-rpc-build", "raft-core", "rpcctl", "moon-bench", "moon-tests"];
    let mut edges: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut section = String::new();
    for line in manifest.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name.to_owned();
        }
        let name = line.split(['.', ' ', '=']).next().unwrap_or("");
        if section.ends_with("dependencies") && (ours.contains(&name) || KV_CRATES.contains(&name)) {
            edges.entry(section.clone()).or_default().push(name.to_owned());
        }
    }
    edges
}

#[test]
fn crates_know_only_those_below_them() {
    let law: [(&str, &[&str]); 12] = [
        ("fiber-runtime", &[]),
        ("fiber-rpc-build", &[]),
        ("fiber-rpc", &["fiber-runtime"]),
        ("raft-core", &["fiber-rpc", "fiber-runtime"]),
        ("kv-protocol", &["raft-core", "fiber-rpc", "fiber-runtime"]),
        ("kv-client", &["kv-protocol", "fiber-rpc", "fiber-runtime"]),
        ("kv-alloc", &[]),
        ("kv-lua", &["kv-protocol"]),
        ("kv-values", &["kv-protocol", "fiber-runtime"]),
        ("kv-script", &["kv-values", "kv-lua", "kv-protocol", "fiber-runtime"]),
        ("kv-store", &["kv-script", "kv-values", "kv-protocol", "raft-core", "fiber-runtime"]),
        ("rpcctl", &["fiber-rpc", "fiber-runtime"]),
    ];
    let mut law = BTreeMap::from(law.map(|(name, below)| (name, below.to_vec())));
    // Each other crate of the store may know the libraries, and the crates before it.
    for (at, name) in KV_CRATES.into_iter().enumerate() {
        law.entry(name).or_insert([&["raft-core", "fiber-rpc", "fiber-runtime"], &KV_CRATES[..at]].concat());
    }
    let mut complaints = Vec::new();
    for (&name, below) in &law {
        let manifest = fs::read_to_string(workspace().join("crates").join(name).join("Cargo.toml")).unwrap();
        for (section, targets) in edges(&manifest) {
            let extra = match (name, section.as_str()) {
                (_, "build-dependencies") | ("kv-protocol", "dev-dependencies") => "fiber-rpc-build",
                ("kv-client", "dev-dependencies") => "kv-store",
                ("kv-script", "dev-dependencies") => "raft-core",
                _ => "",
            };
            for target in targets {
                if target != extra && target != name && !below.contains(&target.as_str()) {
                    complaints.push(format!("{name} must not know {target} ([{section}])"));
                }
            }
        }
    }
    assert_none(&complaints);
    let folders = fs::read_dir(workspace().join("crates")).unwrap().count();
    assert_eq!(folders, law.len(), "a crate was added: it needs its line in the law");
}

/// Returns the dependencies of each package in the lock file, by name.
fn locked(lock: &str) -> BTreeMap<String, Vec<String>> {
    let quoted =
        |line: &str| line.split('"').nth(1).map(|text| text.split(' ').next().unwrap_or("").to_owned());
    let mut packages = BTreeMap::<String, Vec<String>>::new();
    for package in lock.split("[[package]]").skip(1) {
        let mut lines = package.lines().map(str::trim);
        let name = lines.find(|line| line.starts_with("name = ")).and_then(quoted).unwrap();
        let needs = lines.filter(|line| line.starts_with('"')).filter_map(quoted);
        // Several versions of one package count as one.
        packages.entry(name).or_default().extend(needs);
    }
    packages
}

/// Returns the dependencies of a package of this workspace from its manifest, without those of its
/// tests.
fn needs(folder: &str) -> Vec<String> {
    let manifest = fs::read_to_string(workspace().join(folder).join("Cargo.toml")).unwrap();
    let mut section = "";
    let mut needs = Vec::new();
    for line in manifest.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[') {
            section = name;
        } else if ["dependencies]", "build-dependencies]"].contains(&section) {
            needs.extend(
                line.split(['.', ' ', '=', '#']).next().filter(|name| !name.is_empty()).map(str::to_owned),
            );
        }
    }
    needs
}

#[test]
fn libraries_that_park_threads_stay_out() {
    let packages = locked(&fs::read_to_string(workspace().join("Cargo.lock")).unwrap());
    let banned = ["parking_lot", "crossbeam-channel", "tokio", "async-std", "may"];
    // Dependencies of tests are ignored: the tests check how such libraries behave on fibers.
    let ours = ["crates/fiber-runtime", "crates/fiber-rpc", "crates/fiber-rpc-build", "crates/raft-core"];
    let store = KV_CRATES.map(|name| format!("crates/{name}"));
    let ours =
        ours.into_iter().chain(store.iter().map(String::as_str)).chain(["crates/rpcctl", "bench", "tests"]);
    let mut complaints = Vec::new();
    for folder in ours {
        let mut left = needs(folder);
        assert!(!left.is_empty(), "{folder} depends on nothing");
        // The feature `grpc` uses tokio's traits for I/O, and none of its runtime.
        left.retain(|need| folder != "crates/fiber-rpc" || !["h2", "tokio"].contains(&need.as_str()));
        let mut reached = BTreeSet::new();
        while let Some(package) = left.pop() {
            let Some(needs) = packages.get(&package) else { panic!("Cargo.lock has no {package}") };
            // Each package of this workspace is checked separately, and the lock file contains the
            // dependencies of its tests, too. Each virtual machine of Lua belongs to one thread, so
            // no thread waits for its locks.
            let is_alone = |need: &String| package == "mlua" && need == "parking_lot";
            let needs: Vec<String> = needs.iter().filter(|need| !is_alone(need)).cloned().collect();
            if !workspace().join("crates").join(&package).exists() && reached.insert(package) {
                left.extend(needs);
            }
        }
        let found = banned.iter().filter(|banned| reached.contains(**banned));
        complaints.extend(found.map(|banned| format!("{folder} reaches {banned}")));
    }
    assert_none(&complaints);
}
