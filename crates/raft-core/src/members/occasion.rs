//! `Occasion`: the one situation for which an operator lets a node vote without its data.

use std::fmt;
use std::str::FromStr;

use crate::core::EntryId;

/// Limits a forced vote to one situation, so that the setting does nothing if it stays in place. A
/// node that waits names its occasion in its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Occasion {
    /// A new cluster begins without some of its nodes. Written as `bootstrap-NUMBER`. The number
    /// stands for the other processes that wait for it.
    Bootstrap(u64),
    /// A cluster has lost its majority. Written as `CLUSTER-TERM-INDEX`.
    Loss {
        /// The cluster ID.
        cluster: u64,
        /// The last entry of the best survivor. Each election changes it.
        last: EntryId,
    },
}

impl fmt::Display for Occasion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Occasion::Bootstrap(waiting) => write!(f, "bootstrap-{waiting:016x}"),
            Occasion::Loss { cluster, last } => write!(f, "{cluster:016x}-{}-{}", last.term, last.index),
        }
    }
}

impl FromStr for Occasion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Occasion, &'static str> {
        let parse = || match text.split('-').collect::<Vec<_>>()[..] {
            ["bootstrap", waiting] => u64::from_str_radix(waiting, 16).ok().map(Occasion::Bootstrap),
            [cluster, term, index] => Some(Occasion::Loss {
                cluster: u64::from_str_radix(cluster, 16).ok()?,
                last: EntryId { term: term.parse().ok()?, index: index.parse().ok()? },
            }),
            _ => None,
        };
        parse().ok_or("expected the value that the status of the waiting node shows")
    }
}
