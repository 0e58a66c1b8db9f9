//! The value of `traces_share`: the share of commands that are traced.

use std::fmt;
use std::str::FromStr;

const WHOLE: u32 = 1_000_000;

/// A share from 0 to 1, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share(u32);

impl Share {
    /// The share as a number.
    pub fn as_f64(self) -> f64 {
        f64::from(self.0) / f64::from(WHOLE)
    }
}

/// Everything.
impl Default for Share {
    fn default() -> Share {
        Share(WHOLE)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_f64().fmt(f)
    }
}

/// Reads `0.01` and `1%`.
impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Share, String> {
        let (digits, whole) = match text.strip_suffix('%') {
            Some(digits) => (digits.trim_end(), 100.0),
            None => (text, 1.0),
        };
        let share = digits.parse::<f64>().ok().map(|number| number / whole);
        let share = share.filter(|share| (0.0..=1.0).contains(share));
        let share =
            share.ok_or_else(|| format!("{text:?} is not a share between 0 and 1, such as 0.01 or 1%"))?;
        Ok(Share((share * f64::from(WHOLE)).ceil() as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_read_as_people_write_them() {
        let read = |text: &str| text.parse::<Share>().map(|share| share.to_string());
        for (text, share) in [
            ("1", "1"),
            ("0", "0"),
            ("0.01", "0.01"),
            (".5", "0.5"),
            ("1%", "0.01"),
            ("2.5 %", "0.025"),
            ("1e-9", "0.000001"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(share), "{text}");
        }
        for text in ["", "%", "2", "101%", "-0.1", "NaN", "inf", "half"] {
            assert!(read(text).unwrap_err().contains("not a share"), "{text}");
        }
    }
}
