//! Patterns of `KEYS`, `SCAN MATCH` and `CONFIG GET`: `*`, `?`, `[a-c]`, `[^a]` and `\` as in
//! Redis, over bytes.

/// The steps of matching between two yields. They take about a millisecond.
const TURN_STEPS: usize = 256 << 10;

/// The fixed cost of a match in steps, beside the steps for its bytes.
const CALL_STEPS: usize = 4;

/// The most bytes of the patterns of one `CONFIG GET` or `COMMAND LIST`.
pub const MAX_NAME_PATTERN_BYTES: usize = 16 << 10;
pub const LONG_PATTERNS: &str = "ERR the patterns are longer than 16384 bytes";

/// Matches many patterns or texts, and lets other fibers of the worker go on meanwhile.
#[derive(Default)]
pub struct Matcher {
    /// Since the last turn.
    steps: usize,
}

impl Matcher {
    /// As [`matches()`].
    pub fn matches(&mut self, pattern: &[u8], text: &[u8]) -> bool {
        matches_within(pattern, text, |steps| {
            self.count(steps);
            true
        })
    }

    /// Counts steps, such as the comparison of a byte. It may yield.
    #[inline]
    pub fn count(&mut self, steps: usize) {
        self.steps += steps;
        if self.steps >= TURN_STEPS {
            self.steps = 0;
            fiber_runtime::yield_now();
        }
    }
}

/// Whether `text` as a whole matches `pattern`. It may yield. A loop uses a [`Matcher`].
///
/// Takes time in the order of the product of both lengths at worst: of several stars only the last
/// one is ever taken back, so a pattern like `*a*a*a*b` does not take exponential time.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    Matcher::default().matches(pattern, text)
}

/// As [`matches()`], but never yields. Reports its steps to `spend` now and then and at its end,
/// and gives up with false when `spend` does.
pub fn matches_within(pattern: &[u8], text: &[u8], mut spend: impl FnMut(usize) -> bool) -> bool {
    // Most patterns begin with plain text.
    let is_plain = |(own, byte): &(&u8, &u8)| own == byte && !matches!(own, b'*' | b'?' | b'[' | b'\\');
    let mut p = pattern.iter().zip(text).take(TURN_STEPS / 2).take_while(is_plain).count();
    let mut t = p;
    let mut star: Option<(usize, usize)> = None;
    let mut steps = CALL_STEPS + p;
    while t < text.len() || pattern.get(p) == Some(&b'*') {
        if steps >= TURN_STEPS {
            if !spend(steps) {
                return false;
            }
            steps = 0;
        }
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            steps += 1;
            star = Some((p, t));
            continue;
        }
        let (is_hit, length) = one(&pattern[p..], text[t]);
        steps += length.max(1);
        if is_hit {
            p += length;
            t += 1;
            continue;
        }
        let Some((after_star, taken)) = star else { break };
        // The star swallows one byte more and the rest is tried again.
        p = after_star;
        t = taken + 1;
        star = Some((after_star, t));
    }
    spend(steps) && t == text.len() && p == pattern.len()
}

/// The bytes every match must begin with.
pub fn literal_prefix(pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    let mut rest = pattern;
    loop {
        match rest {
            [b'\\', literal, tail @ ..] => {
                prefix.push(*literal);
                rest = tail;
            }
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [literal, tail @ ..] => {
                prefix.push(*literal);
                rest = tail;
            }
        }
    }
}

/// The runs of bytes that every match contains.
pub fn literals(mut pattern: &[u8]) -> Vec<Vec<u8>> {
    let mut runs = vec![Vec::new()];
    while let [first, ..] = *pattern {
        let (element, rest) = pattern.split_at(one(pattern, 0).1.min(pattern.len()));
        match first {
            b'*' | b'?' | b'[' => runs.push(Vec::new()),
            _ => runs.last_mut().expect("there is a run").extend(element.last()),
        }
        pattern = rest;
    }
    runs.retain(|run| !run.is_empty());
    runs
}

/// Matches `byte` against the first element of `pattern`, which is no star. Returns the verdict and
/// the element's length.
#[inline]
fn one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match *pattern {
        [] => (false, 0),
        [b'?', ..] => (true, 1),
        [b'[', ref class @ ..] => {
            let (hit, length) = class_matches(class, byte);
            (hit, length + 1)
        }
        [b'\\', literal, ..] => (literal == byte, 2),
        [literal, ..] => (literal == byte, 1),
    }
}

/// Matches a class that starts behind its `[`; gives the verdict and the length up to and with its
/// `]`. A class that is not closed ends with the pattern.
fn class_matches(class: &[u8], byte: u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut hit = false;
    loop {
        match class[at..] {
            [] => return (hit != negated, at),
            [b']', ..] => return (hit != negated, at + 1),
            [b'\\', literal, ..] => {
                hit |= literal == byte;
                at += 2;
            }
            [low, b'-', high, ..] if high != b']' => {
                hit |= (low.min(high)..=low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                hit |= literal == byte;
                at += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        let cases: &[(&str, &str, bool)] = &[
            ("*", "", true),
            ("*", "abc", true),
            ("a*c", "abbbc", true),
            ("a*c", "abbbd", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("h\\*llo", "h*llo", true),
            ("h\\*llo", "hallo", false),
            ("*a*b*c*", "xxaxxbxxcxx", true),
            ("*a*b*c", "xxaxxbxxcxx", false),
            ("a**", "a", true),
            ("[abc", "a", true),
            ("", "", true),
            ("", "a", false),
        ];
        for &(pattern, text, expected) in cases {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} on {text}");
        }
    }

    #[test]
    fn many_stars_do_not_explode() {
        let text = vec![b'a'; 3000];
        let pattern = [&b"*a".repeat(100)[..], b"*b"].concat();
        assert!(!matches(&pattern, &text));
    }

    #[test]
    fn all_steps_are_reported_in_bounded_parts() {
        let text = vec![b'a'; 4 * TURN_STEPS];
        for pattern in [&b"*"[..], b"*b", b"*aaaab"] {
            let mut parts = Vec::new();
            matches_within(pattern, &text, |steps| {
                parts.push(steps);
                true
            });
            assert!(parts.iter().sum::<usize>() >= text.len() && parts.iter().all(|it| *it <= TURN_STEPS));
        }
    }

    #[test]
    fn prefix_is_what_every_match_begins_with() {
        for (pattern, prefix) in
            [("user:*", "user:"), ("*", ""), ("a\\*b?c", "a*b"), ("abc", "abc"), ("a[b]", "a")]
        {
            assert_eq!(literal_prefix(pattern.as_bytes()), prefix.as_bytes(), "{pattern}");
        }
    }
}
