//! Changes the inputs of the target `redis` word by word.
//!
//! Most changes of single bytes give an unknown command or a syntax error. A node starts for each
//! input, so the inputs must get further than that.

use fiber_runtime::sim::SplitMix64;

/// Arguments at the limits of numbers, indices, ranges, stream IDs and patterns.
const EDGES: &str = "0 1 -1 2 -2 7 64 65 255 256 65535 65536 262143 262144 2147483647 2147483648 -2147483648 \
    4294967295 4294967296 9007199254740993 4611686018427387904 9223372036854775807 -9223372036854775807 \
    -9223372036854775808 9223372036854775808 18446744073709551615 0.5 -0 1e308 -1e308 5e-324 inf -inf nan \
    180 -180 85.05112878 (0 (inf [ ( [a - + * $ > = ~ # #1 0-0 0-* 1-1 \
    18446744073709551615-18446744073709551615 i64 u63 \"\" \"\\x00\" [^ \\ {} *->* ~~";

/// Returns `input` with a few changes of words and lines.  Seldom its first byte changes, too.
pub fn mutate(input: &[u8], seed: u32) -> Vec<u8> {
    let Some((&cut, text)) = input.split_first() else { return Vec::new() };
    let mut random = SplitMix64::new(seed.into());
    let mut below = |count: usize| random.below(count as u64) as usize;
    let mut lines: Vec<Vec<&[u8]>> = text.split(|byte| *byte == b'\n').map(words).collect();
    let cut = if below(8) == 0 { below(256) as u8 } else { cut };
    let own = lines.concat();
    let edges = words(EDGES.as_bytes());
    let rows = kv_store::redis::rows();
    for _ in 0..1 + below(4) {
        let row = &rows[below(rows.len())];
        let at = below(lines.len());
        let other = lines[below(lines.len())].clone();
        let line = &mut lines[at];
        let options = line.first().and_then(|name| kv_store::redis::command(name)).unwrap_or(row);
        let options = keywords(options.syntax);
        let word = match below(4) {
            0 if !own.is_empty() => own[below(own.len())],
            1 if !options.is_empty() => options[below(options.len())],
            _ => edges[below(edges.len())],
        };
        let place = below(line.len().max(1)).max(1).min(line.len());
        match below(10) {
            0..4 if place < line.len() => line[place] = word,
            4 if place < line.len() => drop(line.remove(place)),
            5 => line.insert(place, word),
            6 => lines.insert(at, other),
            7 => {
                let name = row.name.split('|').map(str::as_bytes);
                lines.insert(at, name.chain(other.into_iter().skip(1)).collect());
            }
            _ => line.push(word),
        }
    }
    let lines: Vec<Vec<u8>> = lines.iter().map(|line| line.join(&b' ')).collect();
    [vec![cut], lines.join(&b"\r\n"[..])].concat()
}

fn words(line: &[u8]) -> Vec<&[u8]> {
    line.split(|byte| b" \r".contains(byte)).filter(|word| !word.is_empty()).collect()
}

/// Returns the options in the syntax of a command, which are in capitals.
fn keywords(syntax: &'static str) -> Vec<&'static [u8]> {
    let parts = syntax.split(|letter: char| !letter.is_ascii_uppercase() && letter != '-');
    parts.filter(|part| part.len() > 1).map(str::as_bytes).collect()
}
