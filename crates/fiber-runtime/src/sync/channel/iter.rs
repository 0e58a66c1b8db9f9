//! Receiving in a `for` loop.

use std::iter::FusedIterator;

use super::Receiver;

/// Iterates over the values of a channel, and waits for each, until the channel is closed and
/// empty. See [`Receiver::iter`].
#[derive(Debug)]
pub struct Iter<'a, T>(&'a Receiver<T>);

/// Works as [`Iter`], but owns the receiver. So the channel has one receiver fewer when the loop
/// ends.
#[derive(Debug)]
pub struct IntoIter<T>(Receiver<T>);

impl<T> Receiver<T> {
    /// Receives until the channel is closed and empty, waiting for each value.
    ///
    /// ```
    /// use fiber_runtime::sync::channel;
    ///
    /// let (jobs, queue) = channel::bounded(4);
    /// (1..=3).for_each(|job| jobs.send(job).unwrap());
    /// drop(jobs);
    /// let mut done = Vec::new();
    /// for job in queue {
    ///     done.push(job);
    /// }
    /// assert_eq!(done, [1, 2, 3]);
    /// ```
    pub fn iter(&self) -> Iter<'_, T> {
        Iter(self)
    }
}

impl<T> Iterator for Iter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.recv().ok()
    }
}

impl<T> Iterator for IntoIter<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.recv().ok()
    }
}

// A channel that is closed and empty stays so.
impl<T> FusedIterator for Iter<'_, T> {}
impl<T> FusedIterator for IntoIter<T> {}

impl<T> IntoIterator for Receiver<T> {
    type Item = T;
    type IntoIter = IntoIter<T>;

    fn into_iter(self) -> IntoIter<T> {
        IntoIter(self)
    }
}

impl<'a, T> IntoIterator for &'a Receiver<T> {
    type Item = T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}
