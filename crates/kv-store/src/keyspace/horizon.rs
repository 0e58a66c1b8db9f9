//! The revisions that are pinned, and the replaced versions that readers of them need.
//!
//! `contents` has the protocol between readers and the writer.

/// The revisions that a pin keeps readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Only the pinned revision.
    One,
    /// Only the pinned revision, for as long as a snapshot or a backup takes. The values that only
    /// such pins need are [packed](super::preserved).
    Long,
    /// The pinned revision and all later ones.
    AllLater,
}

/// How many pins hold each revision, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    one: Vec<(u64, usize)>,
    long: Vec<(u64, usize)>,
    all_later: Vec<(u64, usize)>,
}

impl Pins {
    fn of(&mut self, reach: Reach) -> &mut Vec<(u64, usize)> {
        match reach {
            Reach::One => &mut self.one,
            Reach::Long => &mut self.long,
            Reach::AllLater => &mut self.all_later,
        }
    }

    /// Adds a pin of a revision.
    pub(crate) fn add(&mut self, revision: u64, reach: Reach) {
        let pins = self.of(reach);
        match pins.binary_search_by_key(&revision, |(own, _)| *own) {
            Ok(index) => pins[index].1 += 1,
            Err(index) => pins.insert(index, (revision, 1)),
        }
    }

    /// Removes a pin that was added.
    pub(crate) fn remove(&mut self, revision: u64, reach: Reach) {
        let pins = self.of(reach);
        let Ok(index) = pins.binary_search_by_key(&revision, |(own, _)| *own) else {
            panic!("revision {revision} has no pin of {reach:?} to remove")
        };
        pins[index].1 -= 1;
        if pins[index].1 == 0 {
            pins.remove(index);
        }
    }

    /// Adds the revisions that these pins need to a horizon.
    pub(crate) fn hold_back(&self, horizon: &mut Horizon) {
        let oldest = |pins: &[(u64, usize)]| pins.first().map_or(u64::MAX, |(oldest, _)| *oldest);
        horizon.floor = horizon.floor.min(oldest(&self.all_later));
        horizon.brief = horizon.brief.min(horizon.floor).min(oldest(&self.one));
        horizon.revision = horizon.revision.min(horizon.brief).min(oldest(&self.long));
        let floor = horizon.floor;
        horizon.pinned.extend(self.one.iter().map(|(revision, _)| *revision).take_while(|it| *it < floor));
        horizon.pinned.sort_unstable();
        for &(revision, count) in &self.long {
            match horizon.long.iter_mut().find(|(other, _)| *other == revision) {
                Some((_, all)) => *all += count,
                None => horizon.long.push((revision, count)),
            }
        }
    }

    #[cfg(test)]
    fn horizon(&self, published: u64) -> Horizon {
        let mut horizon = Horizon::from(published);
        self.hold_back(&mut horizon);
        horizon
    }
}

/// The revisions that readers may need.
#[derive(Clone, Debug)]
pub(crate) struct Horizon {
    /// The oldest revision that can be read.
    pub(crate) revision: u64,
    /// The oldest one that can be read without a long pin.
    pub(crate) brief: u64,
    /// All revisions from here on can be read.
    pub(crate) floor: u64,
    /// The revisions before `floor` with a pin of [`Reach::One`], and maybe others, in ascending
    /// order.
    pinned: Vec<u64>,
    /// The revisions with long pins, and how many each has.
    long: Vec<(u64, usize)>,
}

impl Horizon {
    /// All revisions from `floor` on.
    pub(crate) fn from(floor: u64) -> Horizon {
        Horizon { revision: floor, brief: floor, floor, pinned: Vec::new(), long: Vec::new() }
    }

    /// Whether a reader may need what a key held from one revision until another one.
    pub(crate) fn sees(&self, since: u64, until: u64) -> bool {
        self.sees_briefly(since, until) || self.long_pinned(since, until).next().is_some()
    }

    /// Whether a reader without a long pin may need what a key held from `since` until `until`.
    pub(crate) fn sees_briefly(&self, since: u64, until: u64) -> bool {
        let next = self.pinned.partition_point(|pinned| *pinned < since);
        until > self.floor || self.pinned.get(next).is_some_and(|pinned| *pinned < until)
    }

    /// The revisions with long pins, from one revision until before another one.
    pub(crate) fn long_pinned(&self, since: u64, until: u64) -> impl Iterator<Item = u64> {
        self.long.iter().map(|(revision, _)| *revision).filter(move |it| (since..until).contains(it))
    }

    /// Whether a long pin is older than the revision `published`.
    pub(crate) fn has_long_pin_before(&self, published: u64) -> bool {
        self.long_pinned(0, published).next().is_some()
    }

    /// How many long pins a revision has.
    pub(crate) fn long_pins(&self, revision: u64) -> usize {
        self.long.iter().find(|(other, _)| *other == revision).map_or(0, |(_, count)| *count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_needed_if_a_revision_that_can_be_read_sees_it() {
        let mut pins = Pins::default();
        let visible = |pins: &Pins, published: u64| {
            let horizon = pins.horizon(published);
            let sees =
                |since| (since + 1..12).filter(|until| horizon.sees(since, *until)).collect::<Vec<_>>();
            (1..11).map(sees).collect::<Vec<_>>()
        };
        let expected = |readable: &[u64]| {
            let is_seen = |since: u64, until: u64| readable.iter().any(|at| (since..until).contains(at));
            let sees = |since| (since + 1..12).filter(|until| is_seen(since, *until)).collect();
            (1..11).map(sees).collect::<Vec<Vec<_>>>()
        };
        assert_eq!(visible(&pins, 10), expected(&[10, 11]));
        [3, 5, 5].into_iter().for_each(|revision| pins.add(revision, Reach::One));
        assert_eq!(visible(&pins, 10), expected(&[3, 5, 10, 11]));
        pins.add(7, Reach::AllLater);
        assert_eq!(visible(&pins, 10), expected(&[3, 5, 7, 8, 9, 10, 11]));
        pins.add(4, Reach::AllLater);
        assert_eq!(visible(&pins, 10), expected(&[3, 4, 5, 6, 7, 8, 9, 10, 11]));
        assert_eq!(pins.horizon(10).revision, 3);
        pins.remove(4, Reach::AllLater);
        pins.remove(5, Reach::One);
        assert_eq!(visible(&pins, 10), expected(&[3, 5, 7, 8, 9, 10, 11]));
        pins.add(1, Reach::Long);
        assert_eq!(visible(&pins, 10), expected(&[1, 3, 5, 7, 8, 9, 10, 11]));
        let horizon = pins.horizon(10);
        assert_eq!((horizon.revision, horizon.brief, horizon.sees_briefly(1, 3)), (1, 3, false));
    }
}
