//! `Settings`: what a script may choose about the reader and the writer of `cjson`.

/// Tables in tables, and arrays in arrays: fewer than in Redis, because of the thread's stack.
pub(super) const MAX_DEPTH: usize = 128;

/// Digits of a number.
pub(super) const PRECISION: usize = 14;

/// The settings of one table `cjson`.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) encode_depth: usize,
    pub(super) decode_depth: usize,
    pub(super) precision: usize,
    /// NaN and infinity are refused (0), written (1), or written as `null` (2).
    pub(super) encode_invalid: usize,
    /// Whether NaN, infinity, hexadecimal numbers, and a leading `+` or `0` are read (1).
    pub(super) decode_invalid: usize,
    /// Whether a sparse array is refused (0) or written as an object (1).
    pub(super) sparse_convert: usize,
    /// An array is sparse if its highest index exceeds `sparse_ratio` times the number of its
    /// values; 0 for never.
    pub(super) sparse_ratio: usize,
    /// An array with no higher index is not sparse.
    pub(super) sparse_safe: usize,
    /// It has no effect on results.
    pub(super) keep_buffer: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            encode_depth: MAX_DEPTH,
            decode_depth: MAX_DEPTH,
            precision: PRECISION,
            encode_invalid: 0,
            decode_invalid: 1,
            sparse_convert: 0,
            sparse_ratio: 2,
            sparse_safe: 10,
            keep_buffer: 1,
        }
    }
}
