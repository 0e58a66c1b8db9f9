//! Writes metrics in the Prometheus text format, version 0.0.4. Every part of a program can append
//! its metrics with it.

use std::fmt::{Display, Write as _};

/// Appends metrics to a string.
///
/// ```
/// let mut out = String::new();
/// fiber_runtime::exposition::Text::new(&mut out).gauge("raft_term", "Current term.", 7);
/// assert_eq!(out, "# HELP raft_term Current term.\n# TYPE raft_term gauge\nraft_term 7\n");
/// ```
#[derive(Debug)]
pub struct Text<'a> {
    out: &'a mut String,
    prefix: &'a str,
    /// The bounds of the last histogram with their texts, which the next one is likely to share.
    bounds: Vec<(f64, String)>,
    /// The buckets that the current histogram has so far.
    buckets: usize,
}

impl<'a> Text<'a> {
    /// Appends to `out`.
    pub fn new(out: &'a mut String) -> Self {
        Text::prefixed(out, "")
    }

    /// Works as [`new`](Self::new), with `prefix` before each name: `fiber_runtime_`, say.
    pub fn prefixed(out: &'a mut String, prefix: &'a str) -> Self {
        Text { out, prefix, bounds: Vec::new(), buckets: 0 }
    }

    /// A whole family of one counter without labels. Its name ends in `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, "counter");
        self.sample(name, "", value);
    }

    /// A whole family of one gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, "gauge");
        self.sample(name, "", value);
    }

    /// The head of a family; its samples follow. `kind` is `counter`, `gauge` or `histogram`.
    pub fn family(&mut self, name: &str, help: &str, kind: &str) {
        self.put(["# HELP ", self.prefix, name, " "]);
        put_escaped(self.out, help, false);
        self.put(["\n# TYPE ", self.prefix, name, " ", kind, "\n"]);
    }

    /// One sample; `labels` is what [`labels`] gave, or empty.
    pub fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        self.put([self.prefix, name]);
        self.end_sample(labels, &value);
    }

    /// A bucket of the histogram `name`: how many observations were at most `bound`, which may be
    /// infinite.
    pub fn bucket(&mut self, name: &str, labels: &str, bound: f64, count: u64) {
        if self.bounds.get(self.buckets).is_none_or(|(known, _)| known.to_bits() != bound.to_bits()) {
            let text =
                if bound.is_finite() { format!("le=\"{bound}\"}}") } else { "le=\"+Inf\"}".to_owned() };
            self.bounds.truncate(self.buckets);
            self.bounds.push((bound, text));
        }
        self.put([self.prefix, name, "_bucket{"]);
        if !labels.is_empty() {
            self.put([labels, ","]);
        }
        self.out.push_str(&self.bounds[self.buckets].1);
        self.buckets += 1;
        if count == 0 { self.put([" 0\n"]) } else { self.end_sample("", &count) }
    }

    /// Writes the lines after the buckets of the histogram `name`: the sum and the number of all
    /// observations.
    pub fn sum_and_count(&mut self, name: &str, labels: &str, sum: f64, count: u64) {
        self.buckets = 0;
        self.put([self.prefix, name, "_sum"]);
        self.end_sample(labels, &sum);
        self.put([self.prefix, name, "_count"]);
        self.end_sample(labels, &count);
    }

    fn end_sample(&mut self, labels: &str, value: &dyn Display) {
        if !labels.is_empty() {
            self.put(["{", labels, "}"]);
        }
        self.out.push(' ');
        write!(self.out, "{value}").expect("writing to a String does not fail");
        self.out.push('\n');
    }

    /// A scrape has thousands of lines, and `write!` takes several times as long for each part.
    #[inline(always)]
    fn put<const N: usize>(&mut self, parts: [&str; N]) {
        for part in parts {
            self.out.push_str(part);
        }
    }
}

/// Labels as they stand between the braces of a sample.
pub fn labels(labels: &[(&str, &str)]) -> String {
    let mut out =
        String::with_capacity(labels.iter().map(|(name, value)| name.len() + value.len() + 4).sum());
    for (name, value) in labels {
        let comma = if out.is_empty() { "" } else { "," };
        out.extend([comma, name, "=\""]);
        put_escaped(&mut out, value, true);
        out.push('"');
    }
    out
}

fn put_escaped(out: &mut String, text: &str, is_quoted: bool) {
    if !text.bytes().fold(false, |found, byte| found | (byte == b'\\') | (byte == b'\n') | (byte == b'"')) {
        return out.push_str(text);
    }
    for character in text.chars() {
        match character {
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '"' if is_quoted => out.push_str("\\\""),
            other => out.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_help_are_escaped() {
        assert_eq!(labels(&[("a", "x\"y\\z\n"), ("b", "")]), "a=\"x\\\"y\\\\z\\n\",b=\"\"");
        let mut out = String::new();
        Text::prefixed(&mut out, "p_").family("n", "one\\\ntwo", "gauge");
        assert_eq!(out, "# HELP p_n one\\\\\\ntwo\n# TYPE p_n gauge\n");
    }

    #[test]
    fn each_histogram_has_its_own_bounds() {
        let mut out = String::new();
        let mut text = Text::new(&mut out);
        for bounds in [&[1.0, 2.0][..], &[1.0, 2.0, 3.0], &[1.0, 2.5], &[0.5]] {
            bounds.iter().for_each(|bound| text.bucket("t", "", *bound, 0));
            text.sum_and_count("t", "", 0.0, 0);
        }
        let bounds =
            out.lines().filter_map(|line| line.strip_prefix("t_bucket{le=\"")?.strip_suffix("\"} 0"));
        assert_eq!(Vec::from_iter(bounds), ["1", "2", "1", "2", "3", "1", "2.5", "0.5"]);
    }

    #[test]
    fn buckets_carry_the_labels_of_their_histogram() {
        let mut out = String::new();
        let mut text = Text::prefixed(&mut out, "p_");
        text.bucket("t", "a=\"b\"", 0.5, 1);
        text.bucket("t", "", f64::INFINITY, 2);
        text.sum_and_count("t", "", 0.75, 2);
        assert_eq!(
            out,
            "p_t_bucket{a=\"b\",le=\"0.5\"} 1\np_t_bucket{le=\"+Inf\"} 2\np_t_sum 0.75\np_t_count 2\n"
        );
    }
}
