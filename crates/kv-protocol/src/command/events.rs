//! Messages of pub/sub, and the keyspace notifications that `notify-keyspace-events` turns on.

use bytes::Bytes;

/// The name of the setting.
pub const EVENTS_SETTING: &str = "notify-keyspace-events";

/// One letter for each bit of [`Events`]. The store keeps these bits.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// The bits that the letter `A` stands for.
const ALL: u16 = (1 << 10) - 1;

/// What a client subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    Channel,
    Pattern,
    /// A channel of `SPUBLISH`. Patterns do not match it.
    Shard,
}

impl Topic {
    pub const ALL: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::Shard];
}

/// A published message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub is_sharded: bool,
    pub channel: Bytes,
    pub payload: Bytes,
}

/// The classes of events that are published, and where.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events(pub u16);

impl Events {
    /// Reads letters such as `KEA`.
    pub fn parse(letters: &[u8]) -> Option<Events> {
        let bits = |letter: &u8| if *letter == b'A' { Some(ALL) } else { bit(*letter) };
        letters.iter().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(Events)
    }

    /// Returns the letters in Redis' order.
    pub fn letters(self) -> String {
        let has_all = self.0 & ALL == ALL;
        let single = LETTERS[if has_all { ALL.count_ones() as usize } else { 0 }..].iter();
        let single = single.filter(|letter| self.has(**letter)).map(|letter| char::from(*letter));
        has_all.then_some('A').into_iter().chain(single).collect()
    }

    #[inline]
    pub fn has(self, letter: u8) -> bool {
        self.0 != 0 && bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Returns the messages for an event of the class with this letter.
    pub fn messages(self, class: u8, event: &'static str, database: u8, key: &Bytes) -> Vec<Message> {
        let message = |space: &str, name: &[u8], payload: Bytes| {
            let channel = [format!("__{space}@{database}__:").as_bytes(), name].concat().into();
            Message { is_sharded: false, channel, payload }
        };
        let wants = |flag| self.has(class) && self.has(flag);
        let by_key = wants(b'K').then(|| message("keyspace", key, event.into()));
        let by_event = wants(b'E').then(|| message("keyevent", event.as_bytes(), key.clone()));
        by_key.into_iter().chain(by_event).collect()
    }
}

fn bit(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|own| *own == letter).map(|channel| 1 << channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_shown_as_redis_shows_them() {
        for (given, shown) in [("", ""), ("KA", "AK"), ("Egx", "gxE"), ("gKE", "gKE"), ("$lshzxetdgE", "AE")]
        {
            assert_eq!(Events::parse(given.as_bytes()).unwrap().letters(), shown);
        }
        assert_eq!(Events::parse(b"Kq"), None);
    }
}
