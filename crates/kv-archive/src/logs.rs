//! `Logs`: the log objects of a range in order, fetched ahead, wherever they are by now.

use std::io;
use std::iter::Peekable;

use raft_core::core::Index;

use crate::ahead::Ahead;
use crate::bucket::Bucket;
use crate::catalog::{Range, Stored};
use crate::format::{Log, Timeline};
use crate::objects::{Fetched, fetch, members, missing, or_packed};
use crate::pack::Part;

pub(crate) struct Logs<'a> {
    bucket: &'a Bucket,
    timeline: Timeline,
    fetches: Peekable<Ahead<'a, Fetched>>,
    parts: std::vec::IntoIter<Part>,
    /// The last entry so far, and the last one that is wanted.
    reached: Index,
    end: Index,
}

impl<'a> Logs<'a> {
    /// Reads the objects with the entries after `after` up to `end`. Each may have others, too.
    pub(crate) fn new(bucket: &'a Bucket, range: &'a Range, after: Index, end: Index) -> Logs<'a> {
        let listed = range.logs_after(after).take_while(move |it| it.name.after() < end);
        let is_needless =
            move |it: &Stored| it.name.is_marker() || it.name.last <= after || it.name.after() >= end;
        let objects =
            listed.flat_map(|it| members(bucket, *it)).filter(move |it| !it.as_ref().is_ok_and(is_needless));
        let fetches = Ahead::new(bucket, objects, fetch).peekable();
        Logs {
            bucket,
            timeline: range.timeline(),
            fetches,
            parts: Vec::new().into_iter(),
            reached: after,
            end,
        }
    }

    /// Returns the next object that adds entries, or `None` once the end is reached.
    ///
    /// # Errors
    /// The next entry is missing, or its object cannot be read.
    pub(crate) fn read(&mut self) -> io::Result<Option<(Stored, Log)>> {
        let reached = self.reached;
        if reached >= self.end {
            return Ok(None);
        }
        loop {
            if let Some((name, object)) = self.parts.find(|(name, _)| name.last > reached) {
                self.reached = name.last;
                return Ok(Some((Stored { name, bytes: object.len() as u64 }, Log::read(&name, &object)?)));
            }
            let next =
                self.fetches.next_if(|item| !item.as_ref().is_ok_and(|(it, _)| it.name.after() > reached));
            let fetched = match next.transpose()? {
                Some((object, _)) if object.name.last <= reached => continue,
                Some((_, fetched)) => fetched,
                None => Err(missing(self.timeline, reached + 1)),
            };
            self.parts = or_packed(self.bucket, self.timeline, reached, fetched)?.parts.into_iter();
        }
    }
}
