//! `LCS`: the longest common subsequence of two strings.

use super::spec::*;
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count, string};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("string", "string", [
        read("lcs key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]", lcs).keys(1, 2, 1, RO | ACCESS)
            .doc("Finds the longest common subsequence of two values.")
            .differs("The product of the two lengths is at most 16 million."),
    ])
}

/// Most cells of the table that is filled: 64 MiB. Redis takes as much memory as
/// `proto-max-bulk-len` allows.
const MAX_CELLS: usize = 16 << 20;

/// A part of the first string, and one of the second, that are equal.
struct Match {
    starts: [usize; 2],
    length: usize,
}

impl Match {
    /// First and last byte in each string, and the length if it is wanted.
    fn reply(&self, with_length: bool) -> Reply {
        let range = |start: usize| Reply::Array(vec![count(start), count(start + self.length - 1)]);
        let mut parts: Vec<Reply> = self.starts.into_iter().map(range).collect();
        parts.extend(with_length.then(|| count(self.length)));
        Reply::Array(parts)
    }
}

fn lcs(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut only_length = false;
    let mut wants_matches = false;
    let mut with_length = false;
    let mut shortest = 0;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        match option.as_str() {
            "len" => only_length = true,
            "idx" => wants_matches = true,
            "withmatchlen" => with_length = true,
            "minmatchlen" => shortest = usize::try_from(words.integer(options.value()?)?).unwrap_or(0),
            _ => return Err(SYNTAX),
        }
    }
    if only_length && wants_matches {
        return Err("ERR If you want both the length and indexes, please just use IDX.".into());
    }
    let value = |key: &[u8]| match string(batch, key) {
        Ok(item) => Ok(item.map(|(value, _)| value).unwrap_or_default()),
        Err(_) => Err("ERR The specified keys must contain string values"),
    };
    let first = value(words.get(1))?;
    let second = value(words.get(2))?;
    let cells = (first.len() + 1).saturating_mul(second.len() + 1);
    if cells > MAX_CELLS {
        return Err("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len".into());
    }
    if !batch.hold(cells * size_of::<u32>()) {
        return Ok(Reply::Null);
    }
    let table = Table::fill(batch, &first, &second);
    let length = table.length(first.len(), second.len());
    if only_length {
        return Ok(count(length));
    }
    let matches = table.matches(&first, &second);
    if !wants_matches {
        let part = |found: &Match| &first[found.starts[0]..found.starts[0] + found.length];
        return Ok(Reply::Bulk(matches.iter().rev().flat_map(part).copied().collect()));
    }
    let shown = matches.iter().filter(|found| found.length >= shortest);
    let shown = shown.map(|found| found.reply(with_length)).collect();
    Ok(Reply::fields([("matches", Reply::Array(shown)), ("len", count(length))]))
}

/// The length of the longest common subsequence for each pair of beginnings.
struct Table {
    lengths: Vec<u32>,
    columns: usize,
}

impl Table {
    fn fill(batch: &WriteBatch<'_>, first: &[u8], second: &[u8]) -> Table {
        let columns = second.len() + 1;
        let mut lengths = vec![0; (first.len() + 1) * columns];
        for (row, byte) in first.iter().enumerate() {
            let (before, now) = lengths.split_at_mut((row + 1) * columns);
            let before = &before[row * columns..];
            for (column, other) in second.iter().enumerate() {
                now[column + 1] =
                    if byte == other { before[column] + 1 } else { before[column + 1].max(now[column]) };
            }
            batch.count_work(columns);
        }
        Table { lengths, columns }
    }

    fn length(&self, first: usize, second: usize) -> usize {
        self.lengths[first * self.columns + second] as usize
    }

    /// The equal parts, from the end to the beginning. Where several would do, they are those that
    /// Redis finds.
    fn matches(&self, first: &[u8], second: &[u8]) -> Vec<Match> {
        let mut matches: Vec<Match> = Vec::new();
        let mut row = first.len();
        let mut column = second.len();
        let mut goes_on = false;
        while row > 0 && column > 0 {
            if first[row - 1] == second[column - 1] {
                row -= 1;
                column -= 1;
                match matches.last_mut().filter(|_| goes_on) {
                    Some(found) => {
                        found.starts = [row, column];
                        found.length += 1;
                    }
                    None => matches.push(Match { starts: [row, column], length: 1 }),
                }
                goes_on = true;
            } else {
                goes_on = false;
                if self.length(row - 1, column) > self.length(row, column - 1) {
                    row -= 1
                } else {
                    column -= 1
                }
            }
        }
        matches
    }
}
