//! Layers: the folders and files at the top of a crate import in one direction.

use std::collections::BTreeSet;

use super::{Source, assert_none, files};

/// For each crate its modules, from the lowest layer to the highest. A module imports only from
/// lower layers, and names what it imports by the module that defines it. A crate with a single
/// part is checked by `circles` alone.
const LAYERS: [(&str, &[&[&str]]); 9] = [
    (
        "fiber-runtime",
        &[
            &["histogram", "splitmix"],
            &["cpu", "metrics", "primitive", "random", "sys"],
            &["spin"],
            &["engine", "exposition"],
            &["panic_hook", "profile", "signal", "stacks", "time", "trace"],
            &["sync"],
            &["spawning"],
            &["diagnostics", "fs", "net"],
            &["hook", "pipe"],
            &["fd", "forked", "sim"],
            &["process", "runtime"],
            &["io_manager"],
        ],
    ),
    (
        "fiber-rpc",
        &[
            &[
                "backoff",
                "compress",
                "deadline",
                "health",
                "metadata",
                "reflection",
                "signalled",
                "tls",
                "traffic",
            ],
            &["frame", "outbox", "trace_context"],
            &["message", "status"],
            &["error", "handshake", "service", "transport"],
            &["disconnect", "flow", "metrics", "request", "target"],
            &["frame_io", "grpc"],
            &["channel"],
            &["call", "stream"],
            &["balance", "client", "intercept", "pool", "typed"],
            &["server", "trace"],
            &["builtin"],
            &["diagnostics"],
        ],
    ),
    (
        "kv-protocol",
        &[
            &["decimal", "turn"],
            &["command", "password", "text", "throttle"],
            &["secret", "slots"],
            &["source", "table"],
            &["wire"],
        ],
    ),
    (
        "kv-values",
        &[
            &["budget", "checksum", "clock", "contain", "double", "float", "quicksort", "tunable"],
            &["gauge"],
            &["value"],
            &["feed", "keyset", "rdb", "replication"],
        ],
    ),
    (
        "kv-store",
        &[
            &["hash", "pace", "per_thread"],
            &["keyspace"],
            &["redis"],
            &["acl", "legacy", "requests"],
            &["machine"],
        ],
    ),
    (
        "kv-process",
        &[&["arguments", "background", "durable", "logging", "runtime", "sorting"], &["metrics"], &["net"]],
    ),
    (
        "kv-node",
        &[
            &["error", "for_redis", "group", "traces"],
            &["members"],
            &["peers", "storage"],
            &["forward", "verdict"],
            &["auth", "shards"],
            &["drift", "topology"],
            &["changes", "status"],
        ],
    ),
    ("kv-listeners", &[&["api", "listener"], &["http", "resp"]]),
    ("kvserver", &[&["uploads"], &["service"], &["daemon"], &["redis_server"]]),
];

#[test]
fn modules_import_only_from_lower_layers() {
    let mut complaints = Vec::new();
    for (name, layers) in LAYERS {
        let folder = format!("crates/{name}/src");
        let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
        let mut unseen: BTreeSet<&str> = layers.concat().into_iter().collect();
        for source in files(&folder, "rs") {
            let path: Vec<&str> =
                source.path[folder.len() + 1..].trim_end_matches(".rs").split('/').collect();
            // A program is a crate of its own. `manual` is a test that writes files.
            if ["lib", "bin"].contains(&path[0])
                || path.iter().any(|part| ["manual", "testing", "tests"].contains(part))
            {
                continue;
            }
            unseen.remove(path[0]);
            let Some(own) = layer_of(path[0]) else {
                complaints.push(format!("{}: `{}` is in no layer", source.path, path[0]));
                continue;
            };
            let depth = path.len() - usize::from(path.last() == Some(&"mod"));
            for import in imports(&source, depth).iter().filter(|import| *import != path[0]) {
                match layer_of(import) {
                    Some(layer) if layer < own => {}
                    Some(_) => {
                        complaints.push(format!("{}: `{import}` is not in a lower layer", source.path))
                    }
                    None => complaints.push(format!("{}: `crate::{import}` hides its module", source.path)),
                }
            }
        }
        complaints.extend(unseen.iter().map(|module| format!("{name} has no module `{module}`")));
    }
    assert_none(&complaints);
}

/// The names at the root of the crate that a file uses outside of its tests. The file's module is
/// `depth` levels below the root.
fn imports(source: &Source, depth: usize) -> BTreeSet<String> {
    let code: Vec<&str> = source.code().map(|(_, line)| line).collect();
    // Macros name public items by `$crate`.
    let code = code.join("\n").replace("$crate::", "");
    let product = code.split("\nmod tests {").next().unwrap_or_default();
    // An indented `super` may be that of a module inside the file.
    let product = product.replace(&format!("\nuse {}", "super::".repeat(depth)), "\nuse crate::");
    product.split("crate::").skip(1).flat_map(first_names).collect()
}

/// The first name of a path, or of each path of a group: `a` and `d` of `{a::{b, c}, d}`.
fn first_names(path: &str) -> Vec<String> {
    let name =
        |path: &str| path.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    if !path.starts_with('{') {
        return vec![name(path)];
    }
    let mut names: Vec<String> = Vec::new();
    let mut open = 0;
    for (at, letter) in path.char_indices() {
        open += i32::from(letter == '{') - i32::from(letter == '}');
        match (open, letter) {
            (0, _) => break,
            (1, '{' | ',') => names.push(name(&path[at + 1..])),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[test]
fn imports_are_found_in_paths_in_groups_and_through_super() {
    let text = "use crate::{a::{b, c}, d};\nuse super::super::e::f;\nuse super::g;\n\
        fn h() { crate::i::j() } // crate::k\n#[cfg(test)]\nmod tests {\n    use crate::l;\n}";
    let source = Source { path: String::new(), text: text.to_owned() };
    assert_eq!(Vec::from_iter(imports(&source, 2)), ["a", "d", "e", "i"]);
}
