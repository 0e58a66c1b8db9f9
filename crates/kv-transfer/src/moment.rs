//! Reads a time as people write it. A time whose zone is unclear is refused: an hour's error would
//! restore the wrong data.

use std::path::PathBuf;

use jiff::fmt::{rfc2822, strtime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use kv_archive::restore::Time;

const EXAMPLES: &str = "Write it as 2026-12-29T14:30:00Z, \"2026-12-29 14:30 UTC\", \
    \"2026-12-29 15:30 +01:00\", 1798554600 (Unix time), \"10 minutes ago\" or latest";

/// The value parser of `--at` and `--before`.
pub fn parse(text: &str) -> Result<Time, String> {
    parse_at(text, Timestamp::now())
}

fn parse_at(text: &str, now: Timestamp) -> Result<Time, String> {
    let in_zone = in_named_zone(text).transpose()?;
    let text = normal(text);
    if text == "LATEST" {
        return Ok(Time::Latest);
    }
    let found = in_zone.or_else(|| unix(&text)).or_else(|| relative(&text, now)).or_else(|| calendar(&text));
    if let Some(time) = found {
        return u64::try_from(time.as_millisecond()).map(Time::At).map_err(|_| "it is before 1970".into());
    }
    let with_offset = |zone: &str| calendar(&text.replacen(zone, "+00:00", 1)).is_some();
    let abbreviation =
        text.split(' ').find(|word| word.bytes().all(|it| it.is_ascii_alphabetic()) && with_offset(word));
    let problem = match abbreviation {
        Some(zone) if !["", "AM", "PM"].contains(&zone) => {
            format!("the offset of {zone} is unclear: write UTC, an offset, or a zone such as Europe/Berlin")
        }
        _ if calendar(&format!("{text} +00:00")).is_some() => "it has no time zone".to_owned(),
        _ => "it is no date with a time of day and a zone".to_owned(),
    };
    Err(format!("{problem}. {EXAMPLES}"))
}

/// Returns the words in capitals, with one blank between them, and with the hours from 0 to 23.
fn normal(text: &str) -> String {
    let text = text.to_ascii_uppercase();
    let mut words = Vec::from_iter(text.split_whitespace().map(str::to_owned));
    let half = words.iter().position(|word| ["AM", "PM"].contains(&&**word));
    let clock = words.iter().position(|word| word.contains(':') && !is_offset(word));
    if let Some((half, clock)) = half.zip(clock)
        && let Some((hour, rest)) = words[clock].split_once(':')
        && let Ok(hour @ 1..=12) = hour.parse::<u8>()
    {
        words[clock] = format!("{:02}:{rest}", hour % 12 + if words[half] == "PM" { 12 } else { 0 });
        words.remove(half);
    }
    words.join(" ")
}

/// Reads a time whose last word is a zone of this machine, such as `Europe/Berlin`.
fn in_named_zone(text: &str) -> Option<Result<Timestamp, String>> {
    let (local, name) = text.trim().rsplit_once(' ')?;
    let is_part = |part: &str| part.starts_with(|it: char| it.is_ascii_alphabetic()) && !part.contains('.');
    if !name.contains('/') || !name.split('/').all(is_part) {
        return None;
    }
    let local = calendar(&format!("{} +00:00", normal(local)))?.to_zoned_datetime(TimeZone::UTC).datetime();
    let folder =
        std::env::var_os("TZDIR").map_or_else(|| PathBuf::from("/usr/share/zoneinfo"), PathBuf::from);
    let Some(zone) = std::fs::read(folder.join(name)).ok().and_then(|data| TimeZone::tzif(name, &data).ok())
    else {
        return Some(Err(format!(
            "{} has no zone {name}: write its offset, such as +01:00",
            folder.display()
        )));
    };
    let time = zone.to_ambiguous_timestamp(local).unambiguous();
    Some(time.map_err(|_| {
        format!("the clocks of {name} skip or repeat this time: write its offset, such as +01:00")
    }))
}

/// Reads seconds, milliseconds, microseconds or nanoseconds since 1970. The number of digits shows
/// the unit for the years 2001 to 2286.
fn unix(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    if ![10, 13, 16, 19].contains(&whole.len()) || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    Timestamp::from_millisecond(digits[..13].parse().ok()?).ok()
}

/// Reads `now`, `10 minutes ago`, `an hour ago` or `-1h30m`.
fn relative(text: &str, now: Timestamp) -> Option<Timestamp> {
    let text = text.to_ascii_lowercase();
    let span: Span = match text.strip_prefix("a ").or_else(|| text.strip_prefix("an ")) {
        _ if text == "now" => return Some(now),
        Some(rest) => format!("1 {rest}").parse().ok()?,
        None => text.parse().ok()?,
    };
    let time = now.to_zoned_datetime(TimeZone::UTC).checked_add(span).ok()?.timestamp();
    span.is_negative().then_some(time)
}

/// Reads RFC 3339 and its relatives, RFC 2822, and the output of `date` and of systemd.
fn calendar(text: &str) -> Option<Timestamp> {
    let mut words: Vec<String> = text.split(' ').map(numeric_zone).collect();
    // Go and Docker repeat the offset by its name.
    if let [.., offset, name] = &words[..]
        && is_offset(offset)
        && (name == offset || is_abbreviation(name))
    {
        words.pop();
    }
    let spaced = words.join(" ");
    let (last, others) = words.split_last()?;
    let joined = if is_offset(last) { others.join(" ") + last } else { spaced.clone() };
    // RFC 2822 has names of American zones, which mean other zones elsewhere.
    let of_mail = || rfc2822::parse(&spaced).ok().filter(|_| is_offset(last)).map(|time| time.timestamp());
    let formats = [
        "%a %b %e %H:%M:%S %z %Y",
        "%a %Y-%m-%d %H:%M:%S %z",
        "%a %e %b %Y %H:%M:%S %z",
        "%a %e %b %H:%M:%S %z %Y",
    ];
    let of_date =
        || formats.iter().find_map(|format| strtime::parse(format, &spaced).ok()?.to_timestamp().ok());
    joined.parse().ok().or_else(of_mail).or_else(of_date)
}

/// Whether a word looks like `CET` or `MSK`. Another word, such as `yesterday`, changes the time.
fn is_abbreviation(word: &str) -> bool {
    (3..=5).contains(&word.len()) && word.bytes().all(|it| it.is_ascii_alphabetic())
}

fn is_offset(word: &str) -> bool {
    word.starts_with(['+', '-'])
}

/// Writes a zone as `+HHMM`, and returns any other word as it is.
fn numeric_zone(word: &str) -> String {
    if let Some(time) = ["UTC", "GMT"].iter().find_map(|name| word.strip_suffix(name)) {
        return format!("{time}+0000");
    }
    let offset = ["UTC", "GMT"].iter().find_map(|name| word.strip_prefix(name)).unwrap_or(word);
    match offset.split_at_checked(1) {
        Some(("Z", "")) => "+0000".to_owned(),
        Some((sign @ ("+" | "-"), hours)) if hours.len() <= 2 => format!("{sign}{hours:0>2}00"),
        Some((sign @ ("+" | "-"), rest)) => format!("{sign}{:0>4}", rest.replacen(':', "", 1)),
        _ => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use kv_archive::history::shown;

    use super::*;

    /// 2026-12-29T14:30:00Z.
    const MOMENT_MS: u64 = 1_798_554_600_000;

    fn read(text: &str) -> Result<Time, String> {
        parse_at(text, Timestamp::from_millisecond(MOMENT_MS as i64 + 3_600_000).unwrap())
    }

    #[test]
    fn one_moment_is_read_in_all_its_spellings() {
        let spellings = "2026-12-29T14:30:00Z|2026-12-29t14:30:00z|2026-12-29 14:30:00Z|2026-12-29T14:30Z\
            | 2026-12-29  14:30 UTC |2026-12-29 14:30utc|2026-12-29 14:30 Z|2026-12-29 14:30:00 GMT\
            |2026-12-29T16:30:00+02:00|2026-12-29 16:30 +0200|2026-12-29 16:30:00+02|2026-12-29 16:30 +2\
            |2026-12-29 16:30 UTC+2|2026-12-29 20:00 GMT+5:30|2026-12-29 09:30 -05:00\
            |2026-12-29 15:30:00 +0100 CET|2026-12-29 14:30:00.000 +0000 UTC|2026-12-29T143000Z\
            |20261229T143000Z|2026-12-29T14:30:00.000999Z|Tue, 29 Dec 2026 14:30:00 GMT\
            |Tue, 29 Dec 2026 15:30:00 +0100|Tue Dec 29 14:30:00 UTC 2026|1798554600|@1798554600\
            |1798554600000|1798554600000000|60 minutes ago|1h ago|an hour ago|-1h|59 min 60 s ago\
            |Tue Dec 29 02:30:00 PM UTC 2026|Tue 2026-12-29 14:30:00 UTC|Tue 29 Dec 2026 02:30:00 PM UTC\
            |2026-12-29 02:30:00 +00:00 PM|2026-12-29 2:30 pm UTC|2026-12-29 12:30 AM -14:00|2026-12-29 12:30 PM -2";
        for text in spellings.split('|') {
            assert_eq!(read(text), Ok(Time::At(MOMENT_MS)), "{text}");
        }
        for text in ["1798554600.25", "2026-12-29 14:30:00,25 UTC", &shown(MOMENT_MS + 250)] {
            assert_eq!(read(text), Ok(Time::At(MOMENT_MS + 250)), "{text}");
        }
        assert_eq!(read("2 days ago"), Ok(Time::At(MOMENT_MS - 47 * 3_600_000)));
        assert_eq!(read("Latest"), Ok(Time::Latest));
    }

    #[test]
    fn a_named_zone_is_read_unless_its_clocks_change() {
        let berlin = |time| read(&format!("{time} Europe/Berlin"));
        if berlin("2026-12-29 15:30").is_err_and(|error| error.contains("has no zone")) {
            return println!("skipped: this machine has no time zones");
        }
        assert_eq!(berlin("2026-12-29 15:30"), Ok(Time::At(MOMENT_MS)));
        assert_eq!(berlin("2026-07-01 15:30"), read("2026-07-01 13:30 UTC"));
        for time in ["2026-10-25 02:30", "2026-03-29 02:30"] {
            assert!(berlin(time).unwrap_err().contains("skip or repeat"), "{time}");
        }
    }

    #[test]
    fn a_time_that_may_mean_several_moments_is_refused() {
        let refusals = [
            ("2026-12-29 14:30|2026-12-29T14:30:00.5|Tue, 29 Dec 2026 14:30:00", "it has no time zone"),
            ("2026-12-29 14:30 CST|Tue, 29 Dec 2026 14:30:00 cst", "the offset of CST is unclear"),
            (
                "|14:30|14:30 UTC|2026-12-29|20261229|10 minutes|yesterday|2026-02-30 14:30Z|é",
                "it is no date",
            ),
            (
                "2026-12-29 14:30 +00:00 AM|2026-12-29T02:30:00 +00:00 PM|12/29/2026 14:30 UTC",
                "it is no date",
            ),
            ("2026-12-29 14:30 Europe/Atlantis", "has no zone Europe/Atlantis"),
            ("2026-12-29 14:30 UTC yesterday|2026-12-29 02:30 +00:00 p", "is unclear"),
            ("1969-12-31T23:00Z", "before 1970"),
        ];
        for (texts, reason) in refusals {
            for text in texts.split('|') {
                assert!(read(text).is_err_and(|error| error.contains(reason)), "{text}: {:?}", read(text));
            }
        }
    }
}
