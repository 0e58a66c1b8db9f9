//! `Gauge`: memory whose owners know no node, counted for the whole process. A node copies the sums
//! into its [budget](crate::budget).

use std::sync::atomic::{AtomicUsize, Ordering};

/// The undo logs of large collections.
pub static UNDO_LOGS: Gauge = Gauge(AtomicUsize::new(0));

/// The sketches of HyperLogLogs whose estimates the threads remember.
pub static SKETCHES: Gauge = Gauge(AtomicUsize::new(0));

/// Amounts are rounded down to a multiple of this, so most changes need no atomic operation.
const GRANULE_BYTES: usize = 4 << 10;

/// A sum of bytes. Relaxed: no other data depends on it.
pub struct Gauge(AtomicUsize);

impl Gauge {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    #[inline]
    pub const fn amount(&'static self) -> Amount {
        Amount { gauge: self, bytes: 0 }
    }
}

/// Bytes that count in a gauge until this is dropped.
pub struct Amount {
    gauge: &'static Gauge,
    bytes: usize,
}

impl Amount {
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % GRANULE_BYTES;
        if bytes != self.bytes {
            self.gauge.0.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Amount {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}
