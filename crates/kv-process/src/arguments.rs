//! The arguments of the process, which all users of the machine can read in `/proc/PID/cmdline`.
//!
//! The kernel reads that file from the memory in which the process has got its arguments. [`hide`]
//! overwrites the secrets there. Each argument keeps its place and its length.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;

/// The index of `arg_start` among the fields of `/proc/self/stat` after the name of the program.
const START_FIELD: usize = 45;

/// Returns the arguments with their secrets. After [`hide`], `std::env::args_os` lacks them.
pub fn original() -> &'static [OsString] {
    static ORIGINAL: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());
    &ORIGINAL
}

/// Replaces secrets and the logins of URLs by asterisks. Called before the process has a second
/// thread. Without access to `/proc/self/mem` the arguments stay as they are.
///
/// `secret_values` gets the name of a flag with its dashes, or the key of a `KEY=VALUE`. It returns
/// the largest number of secret values that follow the name.
pub fn hide(secret_values: impl Fn(&str) -> usize) {
    let mut words = Vec::from_iter(original().iter().map(|word| word.as_bytes().to_vec()));
    let before = words.join(&0);
    mask(words.get_mut(1..).unwrap_or_default(), secret_values);
    let after = words.join(&0);
    if after != before {
        overwrite(&before, &after);
    }
}

fn mask(words: &mut [Vec<u8>], secret_values: impl Fn(&str) -> usize) {
    let mut left = 0;
    // The first value may look like a flag, as a password can.
    let mut needs_value = false;
    for word in words {
        if needs_value || (left > 0 && !word.starts_with(b"--")) {
            word.fill(b'*');
            needs_value = false;
            left -= 1;
            continue;
        }
        let skipped = if word.starts_with(b"--set=") { "--set=".len() } else { 0 };
        let word = &mut word[skipped..];
        let is_flag = word.starts_with(b"-");
        let end = word.iter().position(|byte| *byte == b'=' || (is_flag && byte.is_ascii_whitespace()));
        let name = String::from_utf8_lossy(&word[..end.unwrap_or(word.len())]).trim().to_ascii_lowercase();
        left = if is_flag || end.is_some() { secret_values(&name) } else { 0 };
        match end {
            _ if left == 0 => mask_login(word),
            Some(end) if word[end] == b'=' || !word[end..].trim_ascii().is_empty() => {
                word[end + 1..].fill(b'*');
                left -= 1;
            }
            _ => needs_value = true,
        }
    }
}

/// Masks what a URL has before its host.
fn mask_login(word: &mut [u8]) {
    let Some(scheme_end) = word.windows(3).position(|bytes| bytes == b"://") else { return };
    let rest = &mut word[scheme_end + 3..];
    let end = rest.iter().rposition(|byte| *byte == b'@').unwrap_or(0);
    rest[..end].fill(b'*');
}

/// Writes `after` over the arguments, if the address that the kernel names has the bytes `before`.
fn overwrite(before: &[u8], after: &[u8]) -> Option<()> {
    let stat = std::fs::read("/proc/self/stat").ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let start = stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(START_FIELD)?.parse().ok()?;
    let memory = File::options().read(true).write(true).open("/proc/self/mem").ok()?;
    let mut found = vec![0; before.len()];
    memory.read_exact_at(&mut found, start).ok().filter(|()| found == before)?;
    memory.write_all_at(after, start).ok()
}
