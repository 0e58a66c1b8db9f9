//! `Crew`: threads that compute one function for many jobs, and return the results in the order of
//! the jobs. A state machine can restore a snapshot on all cores with it.

use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, Scope};

/// Threads that return the results of jobs in order. See [`with_crew`]. The caller limits the jobs
/// in progress.
pub struct Crew<'scope, J, R> {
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

/// Calls `lead` with a crew of up to `threads` threads that run `work`, and then ends them. Without
/// threads, as a simulation needs it, the caller does each job itself. Blocks the thread.
pub fn with_crew<J: Send, R: Send, T>(
    threads: usize,
    work: impl Fn(J) -> R + Sync,
    lead: impl FnOnce(&mut Crew<'_, J, R>) -> T,
) -> T {
    thread::scope(|scope| lead(&mut Crew::new(scope, threads, &work)))
}

impl<'scope, J: Send + 'scope, R: Send + 'scope> Crew<'scope, J, R> {
    fn new(scope: &'scope Scope<'scope, '_>, threads: usize, work: &'scope (dyn Fn(J) -> R + Sync)) -> Self {
        let start = |_| {
            let (jobs, inbox) = mpsc::channel();
            let (outbox, results) = mpsc::channel();
            let serve = move || inbox.into_iter().all(|job| outbox.send(work(job)).is_ok());
            // If the system refuses a thread, fewer ones do the work.
            thread::Builder::new().name("raft-restore".to_owned()).spawn_scoped(scope, serve).ok()?;
            Some((jobs, results))
        };
        Crew {
            work,
            threads: (0..threads).map_while(start).collect(),
            begun: VecDeque::new(),
            next_thread: 0,
        }
    }

    /// Gives a job to the next thread.
    pub fn begin(&mut self, job: J) {
        let Some((jobs, _)) = self.threads.get(self.next_thread) else {
            return self.begun.push_back(Begun::Done((self.work)(job)));
        };
        jobs.send(job).expect("a thread ends early only by a panic");
        self.begun.push_back(Begun::OnThread(self.next_thread));
        self.next_thread = (self.next_thread + 1) % self.threads.len();
    }

    /// Waits for the result of the oldest job. `None` if all results are taken.
    pub fn take(&mut self) -> Option<R> {
        Some(match self.begun.pop_front()? {
            Begun::OnThread(index) => {
                self.threads[index].1.recv().expect("a thread ends early only by a panic")
            }
            Begun::Done(result) => result,
        })
    }
}
