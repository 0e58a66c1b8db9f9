//! The arguments that leave the list of processes, for each name of the program.

use kv_process::arguments;

/// The flags of `redis-server` whose values are secret.
const OF_SERVER: [&str; 7] = [
    "--requirepass",
    "--masterauth",
    "--primaryauth",
    "--user",
    "--rename-command",
    "--tls-key-file-pass",
    "--tls-client-key-file-pass",
];

pub(crate) fn hide(program: &str) {
    arguments::hide(|name| match program {
        "redis-server" | "valkey-server" if OF_SERVER.contains(&name) => usize::MAX,
        "redis-cli" | "valkey-cli" => usize::from(name == "-a" || name == "--pass"),
        _ => usize::from(name == "--sentinel-login" || kv_config::is_secret(name)),
    });
}
