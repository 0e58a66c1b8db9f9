//! Log levels and filters as people write them.

use tracing_subscriber::EnvFilter;

/// The levels, each with other words for it: of syslog, Redis, Python and others. Numbers are those
/// of `tracing`.
const LEVELS: &[(&str, &[&str])] = &[
    ("off", &["0", "none", "nothing", "silent", "quiet", "disabled"]),
    ("error", &["1", "err", "severe", "critical", "crit", "fatal", "alert", "panic", "emerg", "emergency"]),
    ("warn", &["2", "warning"]),
    ("info", &["3", "information", "informational", "notice"]),
    ("debug", &["4", "dbg", "verbose"]),
    ("trace", &["5", "all"]),
];

/// Reads a level, or a filter such as `info,raft_core=debug`, and returns it as `tracing` has it. A
/// filter without a level for everything else logs errors of everything else.
///
/// # Errors
/// What is wrong with it. A bare word that is no level would otherwise be taken for a module, and
/// silence all others.
pub fn filter(written: &str) -> Result<String, String> {
    let mut parts = Vec::new();
    let mut has_level = false;
    for part in written.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        match part.rsplit_once('=') {
            None => {
                has_level = true;
                parts.push(level(part)?.to_owned());
            }
            Some((target, word)) => {
                let target = target.trim();
                let (module, span) = target.split_at(target.find('[').unwrap_or(target.len()));
                if module.contains(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-' | ':')) {
                    return Err(format!("{module:?} is not a module such as raft_core or kvserver::resp"));
                }
                // Packages are written with a dash, their modules with an underscore.
                parts.push(format!("{}{span}={}", module.replace('-', "_"), level(word.trim())?));
            }
        }
    }
    if parts.is_empty() {
        return Err("is empty".to_owned());
    }
    if !has_level {
        parts.insert(0, "error".to_owned());
    }
    let filter = parts.join(",");
    match EnvFilter::try_new(&filter) {
        Ok(_) => Ok(filter),
        Err(error) => Err(format!("{written:?} is not a filter: {error}")),
    }
}

fn level(word: &str) -> Result<&'static str, String> {
    let is_meant = |name: &str| name.eq_ignore_ascii_case(word);
    let found =
        LEVELS.iter().find(|(name, others)| is_meant(name) || others.iter().any(|other| is_meant(other)));
    found.map(|(name, _)| *name).ok_or_else(|| {
        format!(
            "{word:?} is not a level: off, error, warn, info, debug, trace; a filter for a part is part=level"
        )
    })
}
