//! Errors for lines and keys that are not understood. Such a line may hold a password under any
//! name, so an error repeats its first word at most.

use crate::{ConfigError, Origin, nodes, redis, settings};

/// Returns the error for a key that does not exist. `lines` are those of its file that follow it.
pub(crate) fn unknown_key<'a>(
    key: &str,
    origin: Origin,
    lines: impl Iterator<Item = &'a str>,
) -> ConfigError {
    of_redis(key, &origin, lines).unwrap_or_else(|| ConfigError::UnknownKey {
        origin,
        key: key.to_owned(),
        suggestion: similar_key(key).map(str::to_owned),
    })
}

/// Returns whether the name of an environment variable, without its prefix, is a mistake for a key.
/// Kubernetes sets variables such as `KVSERVER_PORT` and `KVSERVER_HEADLESS_SERVICE_HOST`.
pub(crate) fn is_meant_as_key(name: &str) -> bool {
    let is_of_service = name.split('_').any(|word| matches!(word, "service" | "port"));
    let is_misspelt = settings::KEYS.iter().any(|key| distance(name, key.name) * 6 <= key.name.len().min(12));
    !is_of_service && (is_misspelt || name.contains("pass") || name.contains("secret"))
}

/// Returns the error for a line that is not `key=value`. `lines` are those that follow it.
pub(crate) fn bad_line<'a>(line: &str, origin: Origin, lines: impl Iterator<Item = &'a str>) -> ConfigError {
    let word = first_word(line);
    of_redis(word, &origin, lines).unwrap_or_else(|| {
        let key = crate::written::canonical(word);
        let is_key = nodes::is_key(&key) || similar_key(&key).is_some();
        let text = match is_key {
            true if word == line => word.to_owned(),
            true => format!("{word} ..."),
            false => "other text, which is not shown".to_owned(),
        };
        ConfigError::Syntax { origin, text }
    })
}

/// Returns the error for a setting of Redis, with the advice for those in `lines` as well.
fn of_redis<'a>(name: &str, origin: &Origin, lines: impl Iterator<Item = &'a str>) -> Option<ConfigError> {
    let mut advice = redis::advice(name)?.to_owned();
    let is_valid =
        |line: &str| line.contains('=') && settings::is_key(&crate::written::canonical(first_word(line)));
    let others = redis::advice_lines(&Vec::from_iter(lines.filter(|line| !is_valid(line)).map(first_word)));
    if !others.is_empty() {
        advice += &format!("\nThe file has more settings of Redis:{others}");
    }
    Some(ConfigError::OfRedis { origin: origin.clone(), key: name.to_owned(), advice })
}

fn first_word(line: &str) -> &str {
    line.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_')).next().unwrap_or_default()
}

/// Returns the key that `key` is an abbreviation or a misspelling of.
fn similar_key(key: &str) -> Option<&'static str> {
    let known = settings::KEYS.iter().map(|known| (distance(key, known.name), known.name));
    let is_similar = |(distance, name): &(usize, &str)| {
        *distance <= 3 && (*distance * 3 <= key.len() || key.len() > 2 && name.starts_with(key))
    };
    known.filter(is_similar).min().map(|(_, name)| name)
}

/// How many single-character changes turn `a` into `b` (Levenshtein).
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, from) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, to) in b.iter().enumerate() {
            let change = diagonal + usize::from(from != *to);
            diagonal = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(row[j + 1] + 1);
        }
    }
    row[b.len()]
}
