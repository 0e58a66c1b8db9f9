//! `Situation`: what a node reports about its part in the cluster, as a text for operators and as
//! fields for programs.

/// The data that a node waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortage {
    /// Whether the node has no data, and no cluster is known to have it as a member.
    pub has_no_data: bool,
    /// If the voters cannot elect a leader with the data that they have: the node with the most
    /// recent log, which a recovery should keep.
    pub survivor: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Situation {
    /// What an operator should know; mostly empty.
    pub(crate) text: String,
    pub(crate) shortage: Shortage,
    /// Whether the newest list lacks this node. Its own log may still have it.
    pub(crate) is_outside: bool,
}

impl Situation {
    /// The situation of a node that has no data, and knows no cluster of its own.
    pub(crate) fn without_data(text: String) -> Situation {
        Situation { text, shortage: Shortage { has_no_data: true, survivor: None }, is_outside: false }
    }

    /// Returns this situation with `start` before its text.
    pub(crate) fn after(self, start: &str) -> Situation {
        Situation { text: format!("{start}{}", self.text), ..self }
    }
}

impl From<String> for Situation {
    fn from(text: String) -> Situation {
        Situation { text, ..Situation::default() }
    }
}
