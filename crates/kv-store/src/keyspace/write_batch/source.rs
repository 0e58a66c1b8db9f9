//! Whether the store follows a [source](kv_protocol::source). The executor's write batch has the
//! record at the position of its entry in the log.

use std::sync::atomic::Ordering;

use kv_protocol::command::effect::Effect;
use kv_protocol::slots;
use kv_protocol::source::{Source, WayBack};

use super::WriteBatch;
use crate::keyspace::Pin;
use crate::keyspace::reserved::{RESERVED_DATABASE, SOURCE, WAY_BACK};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Following {
    No,
    /// Commands must not change keys.
    ReadOnly,
    /// The commands are those of the source.
    Applying,
}

impl WriteBatch<'_> {
    #[inline]
    pub(super) fn load_source(&mut self) {
        let may_exist = self.contents.may_have_source.load(Ordering::Relaxed)
            || self.pending().is_some_and(|pending| pending.has_changed_source);
        let exists = may_exist && self.get_from(RESERVED_DATABASE, SOURCE).is_some();
        self.following = if exists { Following::ReadOnly } else { Following::No };
    }

    #[inline]
    pub fn has_source(&self) -> bool {
        self.following != Following::No
    }

    #[inline]
    pub(crate) fn is_read_only(&self) -> bool {
        self.following == Following::ReadOnly
    }

    /// # Errors
    /// A newer release has written the record.
    pub(crate) fn source_record(&self) -> Result<Option<Source>, String> {
        let record = self.get_from(RESERVED_DATABASE, SOURCE).and_then(|item| item.value.into_string());
        record.map(|record| slots::decode(&record)).transpose()
    }

    /// Sets or removes the record. A removal must be the first effect of its entry: it lets the
    /// time of the log go on.
    pub(crate) fn set_source(&mut self, source: Option<&Source>) {
        if source.is_none() {
            self.advance_time(self.now);
        }
        let database = RESERVED_DATABASE;
        match source.map(slots::encode) {
            Some(value) => self.apply(Effect::Set { database, key: SOURCE, value: &value, deadline: 0 }),
            None => self.apply(Effect::Remove { database, key: SOURCE }),
        }
        self.pending_mut().has_changed_source = true;
        self.has_changed_records = true;
        self.load_source();
    }

    pub(crate) fn way_back(&self) -> Option<WayBack> {
        slots::decode(&self.get_from(RESERVED_DATABASE, WAY_BACK)?.value.into_string()?).ok()
    }

    pub(crate) fn set_way_back(&mut self, way_back: Option<&WayBack>) {
        let database = RESERVED_DATABASE;
        match way_back.map(slots::encode) {
            Some(value) => self.apply(Effect::Set { database, key: WAY_BACK, value: &value, deadline: 0 }),
            None if self.get_from(database, WAY_BACK).is_none() => {}
            None => self.apply(Effect::Remove { database, key: WAY_BACK }),
        }
    }

    /// Lets commands change keys until the entry ends or is undone.
    pub(crate) fn obey_source(&mut self) {
        self.following = Following::Applying;
        self.has_changed_records = true;
    }

    /// Whether the commands are those of the source, whose replies no client gets.
    pub(crate) fn obeys_source(&self) -> bool {
        matches!(self.following, Following::Applying)
    }
}

impl Pin {
    /// The source that the store follows at this revision.
    pub fn source(&self) -> Option<Source> {
        slots::decode(&self.stored(RESERVED_DATABASE, SOURCE)?.value.into_string()?).ok()
    }
}
