//! `Route`: where a sharded cluster executes a program. It follows from the rows of its commands.

use super::flags::{ALL_SHARDS, LUA, MULTI_SHARD, SHARED};
use super::keys::KeySpec;
use super::{AsWords, Signature, find};
use crate::command::received::Received;
use crate::command::reserved::is_hidden;
use crate::command::{Program, Read, Request, Write};
use crate::slots::{Slots, slot};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// It names no key.
    Any,
    /// At the owner of this slot.
    Slot(u16),
    /// One command with keys of several slots, each of which can be executed alone.
    MultiShard,
    /// One command about all keys or all scripts.
    All,
    /// At shard 0: it changes what all shards have a copy of.
    Shared,
    /// It needs several slots at one moment, also if they are in one shard now: a move must not
    /// change what works.
    Refused,
}

impl Route {
    /// With `is_whole`, a command about all keys means those of all shards.
    pub fn of(program: &Program, is_whole: bool) -> Route {
        if let Program::Received(received) = program {
            return Route::of_command(received.signature(), received.database(), received, true, is_whole);
        }
        let watched = program.watched();
        let is_single = match program {
            Program::Limited { program, .. } => program.single().is_some(),
            other => matches!(other, Program::Single(_)),
        };
        let compares = if let Program::Choice(choice) = program { choice.compares() } else { &[] };
        // Nodes up to 0.3.0 mark a `WATCH` that has failed with the revision 0.
        let watched =
            watched.iter().filter(|it| it.revision != 0).map(|it| Route::of_key(it.database, &it.key));
        if let Program::Queued(queued) = program {
            let route = |it: &Received| Route::of_command(it.signature(), it.database(), it, false, is_whole);
            return queued.commands().iter().map(route).chain(watched).fold(Route::Any, Route::with);
        }
        let compares = compares.iter().map(|it| Route::of_key(it.database, &it.key));
        let calls = program.calls().iter().map(|call| {
            let words = &call.words[..];
            find(&words)
                .map_or(Route::Any, |row| Route::of_command(row, call.database, &words, is_single, is_whole))
        });
        calls.chain(watched).chain(compares).fold(Route::Any, Route::with)
    }

    /// Returns the route of a command. Without `is_single` it is part of a transaction.
    #[inline]
    pub fn of_command(
        row: &Signature,
        database: u8,
        words: &impl AsWords,
        is_single: bool,
        is_whole: bool,
    ) -> Route {
        match row.route(database, words) {
            Route::All if !is_whole => Route::Any,
            Route::MultiShard if !is_whole => Route::Refused,
            Route::All | Route::MultiShard if !is_single => Route::Refused,
            // Each shard has a copy.
            Route::Shared if is_single && matches!(row.name, "get" | "getrange") => Route::Any,
            route => route,
        }
    }

    /// Where the request of a clerk is executed.
    pub fn of_request(request: &Request) -> Route {
        let keys = |keys: &mut dyn Iterator<Item = &bytes::Bytes>| {
            keys.map(|key| Route::Slot(slot(key))).fold(Route::Any, Route::with)
        };
        match request {
            Request::Read(Read::Get { key } | Read::Length { key }) => Route::Slot(slot(key)),
            Request::Read(Read::MultiGet { keys: all } | Read::Exists { keys: all }) => {
                keys(&mut all.iter()).multi_shard()
            }
            Request::Read(Read::Count | Read::Scan { .. }) => Route::All,
            Request::Write(command) => match &command.write {
                Write::Put { key, .. }
                | Write::Append { key, .. }
                | Write::CompareAndSwap { key, .. }
                | Write::PutIf { key, .. }
                | Write::Increment { key, .. }
                | Write::Take { key } => Route::Slot(slot(key)),
                Write::Delete { keys: all } => keys(&mut all.iter()).multi_shard(),
                Write::PutMany { pairs, .. } => keys(&mut pairs.iter().map(|(key, _)| key)),
                Write::OpenSession => Route::Any,
                Write::Choose(choice) => Route::of(&Program::Choice(choice.clone()), true),
            },
        }
    }

    #[inline]
    fn of_key(database: u8, key: &[u8]) -> Route {
        if is_hidden(database, key) { Route::Shared } else { Route::Slot(slot(key)) }
    }

    /// Returns the route of two requests that are executed as one.
    #[inline]
    pub fn with(self, other: Route) -> Route {
        match (self, other) {
            (Route::Any, route) | (route, Route::Any) => route,
            _ if self == other => self,
            _ => Route::Refused,
        }
    }

    fn multi_shard(self) -> Route {
        if self == Route::Refused { Route::MultiShard } else { self }
    }
}

impl Program {
    /// The slots of the keys that it names or watches. A command about all keys has all slots.
    #[doc(hidden)]
    pub fn slots(&self) -> Slots {
        let mut slots: Vec<u16> = self.watched().iter().map(|it| slot(&it.key)).collect();
        for words in self.calls().iter().map(|call| &call.words[..]) {
            let Some(spec) = find(&words) else { continue };
            if spec.has(ALL_SHARDS) && !spec.has(LUA) {
                return Slots::all();
            }
            slots.extend(spec.all_keys_of(&words).map(|(index, _)| slot(&words[index])));
        }
        slots.into_iter().collect()
    }
}

impl Signature {
    /// The route of a request for which this row was found.
    #[inline]
    pub fn route(&self, database: u8, words: &impl AsWords) -> Route {
        let key = |index| Route::of_key(database, words.word(index));
        let is_plain = !self.has(SHARED | ALL_SHARDS | MULTI_SHARD) && self.inner.is_none();
        // Most rows have one or two keys at fixed indices.
        let only = |keys: &KeySpec| keys.positions.only(words.count()).filter(|_| is_plain);
        let route = match self.key_specs {
            [one] => only(one).map(key),
            [one, other] => only(one).zip(only(other)).map(|(one, other)| key(one).with(key(other))),
            _ => None,
        };
        route.unwrap_or_else(|| self.route_of_any(database, words))
    }

    #[inline(never)]
    fn route_of_any(&self, database: u8, words: &impl AsWords) -> Route {
        if self.has(SHARED | ALL_SHARDS) {
            return if self.has(SHARED) { Route::Shared } else { Route::All };
        }
        let mut route = self.route_of_keys(database, words);
        if let Some(words) = self.inner(words)
            && let Some(inner) = find(&words)
        {
            route = if inner.has(ALL_SHARDS) {
                Route::Refused
            } else {
                route.with(inner.route_of_keys(database, &words))
            };
        }
        if self.has(MULTI_SHARD) && self.fits(words.count()) { route.multi_shard() } else { route }
    }

    fn route_of_keys(&self, database: u8, words: &impl AsWords) -> Route {
        let mut route = Route::Any;
        for keys in self.key_specs {
            for index in keys.positions.of(words) {
                route = route.with(Route::of_key(database, words.word(index)));
                if route == Route::Refused {
                    return route;
                }
            }
        }
        route
    }
}

#[cfg(test)]
mod tests {
    use crate::table::signatures;

    #[test]
    fn rows_with_fixed_keys_have_the_routes_of_all_others() {
        for row in signatures() {
            for arguments in [["a", "a", "a", "a"], ["a", "b", "c", "d"], ["{t}a", "{t}b", "1", "b"]] {
                let words = [&[row.name][..], &arguments].concat();
                for count in 1..=words.len() {
                    let words = &words[..count];
                    assert_eq!(row.route(0, &words), row.route_of_any(0, &words), "{words:?}");
                }
            }
        }
    }
}
