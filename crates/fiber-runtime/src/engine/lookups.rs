//! The name lookups of a process. Callers that ask for the same name share one call of the
//! resolver, and the answer of a slow resolver is not lost.
//!
//! | the answer | is kept |
//! |---|---|
//! | has reached no caller, because all have timed out | until the next caller, at most [`UNCLAIMED`] |
//! | has taken [`SLOW`] or longer | after its first use, for as long as it has taken |
//! | has come sooner, or is an error | not at all |

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slab::Slab;

use super::clock;
use super::waiter::{self, Waiter, Woken};
use crate::spin::Spin;

const SLOW: Duration = Duration::from_secs(1);
const UNCLAIMED: Duration = Duration::from_secs(60);

/// The most names whose answers are kept. A further answer reaches only the callers that wait.
const MAX_KEPT: usize = 1024;

pub(crate) type Answer = io::Result<Vec<SocketAddr>>;

/// The name lookups in progress, and the answers that are kept.
#[derive(Default)]
pub(crate) struct Lookups(Spin<Names>);

#[derive(Default)]
struct Names {
    /// The lookups in progress, by name. Each has a [`Question`], which removes it at its end.
    running: BTreeMap<String, Arc<Running>>,
    kept: BTreeMap<String, Kept>,
}

struct Kept {
    addresses: Vec<SocketAddr>,
    until: Instant,
    /// How long the answer is kept after its first use. `None` after that use.
    reuse: Option<Duration>,
}

/// The result of [`Lookups::ask`].
pub(crate) enum Asked {
    Kept(Vec<SocketAddr>),
    Running(Arc<Running>),
    /// No lookup of the name runs. The caller has to ask the resolver.
    First(Arc<Running>, Question),
}

/// A lookup in progress.
#[derive(Default)]
pub(crate) struct Running(Spin<Progress>);

#[derive(Default)]
struct Progress {
    is_over: bool,
    answer: Option<Answer>,
    waiters: Slab<Waiter>,
}

/// The end of a wait for a [`Running`] lookup.
pub(crate) enum Waited {
    Answered(Answer),
    /// The first caller has left before the resolver was asked.
    Dropped,
    /// The waiter is cancelled, or the deadline of its scope has passed.
    Interrupted,
}

/// The duty to ask the resolver for a name. Dropping it ends the lookup, and wakes its waiters.
pub(crate) struct Question {
    lookups: Arc<Lookups>,
    name: String,
    began: Instant,
    answer: Option<Answer>,
}

impl Lookups {
    pub(crate) fn ask(self: &Arc<Self>, name: &str) -> Asked {
        let now = clock::now();
        self.0.lock(|names| {
            if let Some(addresses) = names.claim(name, now) {
                return Asked::Kept(addresses);
            }
            if let Some(running) = names.running.get(name) {
                return Asked::Running(Arc::clone(running));
            }
            let running = Arc::<Running>::default();
            names.running.insert(name.to_owned(), Arc::clone(&running));
            let lookups = Arc::clone(self);
            Asked::First(running, Question { lookups, name: name.to_owned(), began: now, answer: None })
        })
    }

    /// Waits for the end of `running`, which is a lookup of `name`.
    pub(crate) fn wait(&self, name: &str, running: &Running) -> Waited {
        let me = Waiter::current();
        let key = running.0.lock(|progress| progress.waiters.insert(me));
        while !running.0.lock(|progress| progress.is_over) {
            if waiter::wait("name lookup", None) != Woken::Signal {
                drop(running.0.lock(|progress| progress.waiters.try_remove(key)));
                return Waited::Interrupted;
            }
        }
        let Some(answer) = running.0.lock(|progress| progress.answer.as_ref().map(copy)) else {
            return Waited::Dropped;
        };
        let now = clock::now();
        self.0.lock(|names| names.claim(name, now));
        Waited::Answered(answer)
    }
}

impl Names {
    /// Returns the kept addresses of `name`, and counts that as a use.
    fn claim(&mut self, name: &str, now: Instant) -> Option<Vec<SocketAddr>> {
        let kept = self.kept.get_mut(name)?;
        let addresses = (now < kept.until).then(|| kept.addresses.clone());
        if let Some(reuse) = kept.reuse.take_if(|_| addresses.is_some()) {
            kept.until = now + reuse;
        }
        if kept.until <= now {
            self.kept.remove(name);
        }
        addresses
    }

    fn keep(&mut self, name: &str, addresses: &[SocketAddr], took: Duration, now: Instant) {
        if self.kept.len() >= MAX_KEPT {
            self.kept.retain(|_, kept| now < kept.until);
        }
        if self.kept.len() < MAX_KEPT {
            let reuse = Some(if took >= SLOW { took } else { Duration::ZERO });
            let kept = Kept { addresses: addresses.to_vec(), until: now + UNCLAIMED, reuse };
            self.kept.insert(name.to_owned(), kept);
        }
    }
}

impl Question {
    pub(crate) fn answer(mut self, resolve: impl FnOnce(&str) -> Answer) {
        self.answer = Some(resolve(&self.name));
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        let now = clock::now();
        let running = self.lookups.0.lock(|names| {
            if let Some(Ok(addresses)) = &self.answer {
                names.keep(&self.name, addresses, now.saturating_duration_since(self.began), now);
            }
            names.running.remove(&self.name).expect("only its question removes a lookup")
        });
        let waiters = running.0.lock(|progress| {
            progress.is_over = true;
            progress.answer = self.answer.take();
            std::mem::take(&mut progress.waiters)
        });
        for (_, waiter) in waiters {
            waiter.wake();
        }
    }
}

/// An [`io::Error`] cannot be cloned. The copy has its number, or its kind and its text.
fn copy(answer: &Answer) -> Answer {
    match answer {
        Ok(addresses) => Ok(addresses.clone()),
        Err(error) => Err(match error.raw_os_error() {
            Some(errno) => io::Error::from_raw_os_error(errno),
            None => io::Error::new(error.kind(), error.to_string()),
        }),
    }
}
