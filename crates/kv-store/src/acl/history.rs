//! `History`: the passwords that the user `default` has had.
//!
//! Each node has a configuration of its own, which may be of any age. With the history, a node can
//! distinguish a new password from one that the cluster has replaced.
//!
//! The record stores it in the layout of a user that is turned off, under a name that no command
//! can give to a user. So a release that knows no history reads the record, and keeps the history
//! when it changes the users.
//!
//! | field of a user | meaning |
//! |---|---|
//! | `since` | The position of the configured password among the rules, from 1. It is 0 if there is none. |
//! | rules | `#HASH` for each password, sorted |

use std::collections::BTreeSet;

use kv_protocol::command::codec::{DecodeError, put_bytes, put_varint, take_byte, take_bytes, take_varint};

use super::{MAX_RULE_BYTES, MAX_RULES, take_count};

pub(super) const NAME: &[u8] = b"(passwords of default)";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    /// The hashes of the present passwords, and of those that were replaced.
    pub(super) hashes: BTreeSet<String>,
    /// The last of them that came from a configuration.
    pub(super) configured: Option<String>,
}

impl History {
    /// Takes the history from the `rest` of a record.
    pub(super) fn take(rest: &mut &[u8]) -> Result<History, DecodeError> {
        take_bytes(rest, "name", MAX_RULE_BYTES)?;
        let configured = take_varint(rest)?;
        take_byte(rest)?;
        let mut history = History::default();
        for position in 1..=take_count(rest, MAX_RULES)? {
            let rule = take_bytes(rest, "rule", MAX_RULE_BYTES)?;
            let hash = rule.strip_prefix(b"#").and_then(|hash| str::from_utf8(hash).ok());
            let hash = hash.ok_or(DecodeError::Tag { what: "rule", tag: 0 })?;
            if position == configured {
                history.configured = Some(hash.to_owned());
            }
            history.hashes.insert(hash.to_owned());
        }
        Ok(history)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let configured = self.hashes.iter().position(|hash| Some(hash) == self.configured.as_ref());
        put_bytes(out, NAME);
        put_varint(out, configured.map_or(0, |index| index as u64 + 1));
        out.push(0);
        put_varint(out, self.hashes.len() as u64);
        self.hashes.iter().for_each(|hash| put_bytes(out, format!("#{hash}").as_bytes()));
    }
}
