//! `Crew`: threads that compute one function for many jobs, and return the results in the order of
//! the jobs. A [restore](super::restore) uses all cores with it.

use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, Scope};

/// See the module's documentation. The caller limits the jobs in progress. The threads end when the
/// crew is dropped.
pub(super) struct Crew<'scope, J, R> {
    work: &'scope (dyn Fn(J) -> R + Sync),
    threads: Vec<(Sender<J>, Receiver<R>)>,
    /// The jobs whose results are not taken yet.
    begun: VecDeque<Begun<R>>,
    next_thread: usize,
}

enum Begun<R> {
    OnThread(usize),
    Done(R),
}

impl<'scope, J: Send + 'scope, R: Send + 'scope> Crew<'scope, J, R> {
    /// Starts up to `threads` threads. Without any, the caller does each job itself.
    pub(super) fn new(
        scope: &'scope Scope<'scope, '_>,
        threads: usize,
        work: &'scope (dyn Fn(J) -> R + Sync),
    ) -> Self {
        let start = |_| {
            let (jobs, inbox) = mpsc::channel();
            let (outbox, results) = mpsc::channel();
            let serve = move || inbox.into_iter().all(|job| outbox.send(work(job)).is_ok());
            // If the system refuses a thread, fewer ones do the work.
            thread::Builder::new().name("kv-load".to_owned()).spawn_scoped(scope, serve).ok()?;
            Some((jobs, results))
        };
        Crew {
            work,
            threads: (0..threads).map_while(start).collect(),
            begun: VecDeque::new(),
            next_thread: 0,
        }
    }

    pub(super) fn begin(&mut self, job: J) {
        let Some((jobs, _)) = self.threads.get(self.next_thread) else {
            return self.begun.push_back(Begun::Done((self.work)(job)));
        };
        jobs.send(job).expect("a thread ends early only by a panic");
        self.begun.push_back(Begun::OnThread(self.next_thread));
        self.next_thread = (self.next_thread + 1) % self.threads.len();
    }

    /// Waits for the result of the oldest job. `None` if all results are taken.
    pub(super) fn take(&mut self) -> Option<R> {
        Some(match self.begun.pop_front()? {
            Begun::OnThread(index) => {
                self.threads[index].1.recv().expect("a thread ends early only by a panic")
            }
            Begun::Done(result) => result,
        })
    }
}
