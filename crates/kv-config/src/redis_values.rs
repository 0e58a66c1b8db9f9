//! The values of the keys that Redis' users know: save points, the mode of a socket, and further
//! addresses.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use kv_protocol::text::is_none;

/// When the RDB file is written: pairs of seconds and changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavePoints(Vec<(u64, u64)>);

impl SavePoints {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a file is to be written again, given its `age` and the `changes` that it lacks.
    pub fn is_due(&self, age: Duration, changes: u64) -> bool {
        self.0.iter().any(|(seconds, least)| age.as_secs() >= *seconds && changes >= (*least).max(1))
    }
}

impl FromStr for SavePoints {
    type Err = String;

    fn from_str(text: &str) -> Result<SavePoints, String> {
        if is_none(text) {
            return Ok(SavePoints::default());
        }
        let numbers: Option<Vec<u64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
        let point = |pair: &[u64]| (pair.len() == 2 && pair[0] > 0).then(|| (pair[0], pair[1]));
        let points = numbers.and_then(|numbers| numbers.chunks(2).map(point).collect());
        points
            .map(SavePoints)
            .ok_or_else(|| format!("{text:?} is not pairs of seconds and changes, such as 60 1"))
    }
}

impl fmt::Display for SavePoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let points = self.0.iter().map(|(seconds, changes)| format!("{seconds} {changes}"));
        f.write_str(&Vec::from_iter(points).join(" "))
    }
}

/// The permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileMode(pub u32);

impl FromStr for FileMode {
    type Err = String;

    fn from_str(text: &str) -> Result<FileMode, String> {
        let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
        mode.map(FileMode).ok_or_else(|| format!("{text:?} is not an octal mode such as 770"))
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:03o}", self.0)
    }
}

/// IP addresses, each with whether the machine must have it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BindAddresses(pub Vec<(IpAddr, bool)>);

impl FromStr for BindAddresses {
    type Err = String;

    fn from_str(text: &str) -> Result<BindAddresses, String> {
        let address = |word: &str| match word.strip_prefix('-').unwrap_or(word).parse() {
            Ok(ip) => Ok((ip, !word.starts_with('-'))),
            Err(_) => Err(format!("{word:?} is not an IP address such as 192.0.2.10 or -::1")),
        };
        let words = text.split([' ', ',']).filter(|word| !is_none(word));
        words.map(address).collect::<Result<_, _>>().map(BindAddresses)
    }
}

impl fmt::Display for BindAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.0.iter().map(|(ip, is_needed)| format!("{}{ip}", if *is_needed { "" } else { "-" }));
        f.write_str(&Vec::from_iter(words).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_save_is_due_when_one_point_has_its_time_and_its_changes() {
        let points: SavePoints = "300 1  60 100 900 0".parse().unwrap();
        let is_due = |seconds, changes| points.is_due(Duration::from_secs(seconds), changes);
        assert!(is_due(300, 1) && is_due(60, 100));
        assert!(!is_due(299, 99) && !is_due(59, 1000) && !is_due(9000, 0));
        for bad in ["60", "0 1", "60 -1", "a b"] {
            assert!(bad.parse::<SavePoints>().is_err(), "{bad}");
        }
    }
}
