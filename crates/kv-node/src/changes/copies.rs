//! `Copies`: the first copies that this node serves. A cursor names its copy and the next page, so
//! any node can pass the question on, and a lost reply can be asked for again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::time;
use kv_process::runtime::in_background;
use kv_protocol::command::random;
use kv_store::keyspace::first_copy::FirstCopy;
use kv_values::feed::{Listing, Selection};

use super::scan::LISTING_BYTES;
use crate::group::Group;

/// Each copy keeps replaced values in memory. With this number, a further one is refused unless
/// one has been unused for [`SPARED_TIME`].
const MAX_COPIES: usize = 8;
const SPARED_TIME: Duration = Duration::from_secs(10);

/// A copy ends after this time without a question.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// The low bits of a page's name are its number, and the high ones the ID of its copy.
const PAGE_BITS: u32 = 28;

struct Pages {
    /// `None` after the last page.
    rest: Option<FirstCopy>,
    /// The name of the next page, and the page before it.
    next: u64,
    last: Listing,
}

type SharedPages = Arc<Mutex<Pages>>;

/// By their IDs, each with its last use.
#[derive(Default)]
pub(super) struct Copies(Spin<BTreeMap<u64, (SharedPages, Instant)>>);

impl Copies {
    /// Returns the name of the first page; `None` if there are too many copies.
    pub(super) fn begin(self: &Arc<Copies>, group: &Arc<Group>, copy: FirstCopy) -> Option<u64> {
        let id = (random::any() >> PAGE_BITS).max(1);
        let pages =
            Arc::new(Mutex::new(Pages { rest: Some(copy), next: id << PAGE_BITS, last: Listing::default() }));
        let now = time::now();
        let _displaced = self.0.lock(|all| {
            let oldest =
                all.iter().map(|(id, (_, used))| (*used, *id)).min().filter(|_| all.len() >= MAX_COPIES);
            if oldest.is_some_and(|(used, _)| now < used + SPARED_TIME) {
                return None;
            }
            all.insert(id, (Arc::clone(&pages), now));
            Some(oldest.and_then(|(_, id)| all.remove(&id)))
        })?;
        let (copies, group) = (Arc::clone(self), Arc::clone(group));
        in_background("end-copy").spawn(move || copies.end_when_idle(&group, id)).detach();
        Some(id << PAGE_BITS)
    }

    fn end_when_idle(&self, group: &Group, id: u64) {
        let rest = || self.0.lock(|all| (all.get(&id)?.1 + IDLE_TIME).checked_duration_since(time::now()));
        while let Some(rest) = rest().filter(|rest| !rest.is_zero() && !group.is_stopping()) {
            group.stop.sleep(rest);
        }
        drop(self.0.lock(|all| all.remove(&id)));
    }

    /// Returns a page and the name of the next one, which is 0 after the last. `None` if this node
    /// does not have the page.
    pub(super) fn page(&self, name: u64, selection: Selection<'_>, count: usize) -> Option<(Listing, u64)> {
        let now = time::now();
        let pages = self.0.lock(|all| {
            let (pages, used) = all.get_mut(&(name >> PAGE_BITS))?;
            *used = now;
            Some(Arc::clone(pages))
        })?;
        let mut pages = pages.lock();
        let Pages { rest, next, last } = &mut *pages;
        if let Some(copy) = rest.as_mut().filter(|_| *next == name) {
            // A cancelled reader must not lose the keys of half a page.
            *last = fiber_runtime::shielded(|| copy.page(selection, count, LISTING_BYTES));
            *next += 1;
            rest.take_if(|copy| copy.is_complete());
        }
        (*next == name + 1).then(|| (last.clone(), if rest.is_some() { *next } else { 0 }))
    }
}
