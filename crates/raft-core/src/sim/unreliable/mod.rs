//! Clusters whose state machines are slow, hang, fail or panic, in any method. The invariant: the
//! cluster goes on, or says why not.

mod tests;

use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::core::{Entry, EntryId, Index, NodeId};
use crate::replica::{FrozenState, StateMachine};
use crate::testing::PLANTED_PANIC;

use super::machine::{ListMachine, SimMachine};

/// The methods that a running replica calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    LookAhead,
    Apply,
    Applied,
    ReplayBytes,
    Freeze,
    WriteTo,
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Each call takes this long.
    Slow(Duration),
    /// The call returns when the fault is removed.
    Hang,
    /// The call returns an error. A method without one panics.
    Fail,
    Panic,
}

#[derive(Clone, Copy, Debug)]
struct Planted {
    method: Method,
    fault: Fault,
    was_hit: bool,
}

/// The fault of each node that has one.
#[derive(Clone, Default)]
struct Faults(Arc<Spin<BTreeMap<NodeId, Planted>>>);

impl Faults {
    fn plant(&self, node: NodeId, method: Method, fault: Fault) {
        self.0.lock(|all| all.insert(node, Planted { method, fault, was_hit: false }));
    }

    fn remove(&self, node: NodeId) {
        self.0.lock(|all| all.remove(&node));
    }

    /// Returns the fault that a node has run into.
    fn hit_by(&self, node: NodeId) -> Option<Planted> {
        self.0.lock(|all| all.get(&node).copied()).filter(|planted| planted.was_hit)
    }

    /// Called at the beginning of each method.
    fn try_enter(&self, node: NodeId, method: Method) -> io::Result<()> {
        let fault = self.0.lock(|all| {
            let planted = all.get_mut(&node).filter(|planted| planted.method == method)?;
            planted.was_hit = true;
            Some(planted.fault)
        });
        match fault {
            None => {}
            Some(Fault::Slow(span)) => time::sleep(span),
            Some(Fault::Hang) => {
                while self.hit_by(node).is_some() {
                    time::sleep(Duration::from_millis(100));
                }
            }
            Some(Fault::Fail) => return Err(io::Error::other("a planted error")),
            Some(Fault::Panic) => resume_unwind(Box::new(PLANTED_PANIC)),
        }
        Ok(())
    }
}

struct Unreliable {
    list: ListMachine,
    node: NodeId,
    faults: Faults,
}

impl Unreliable {
    fn enter(&self, method: Method) {
        self.faults.try_enter(self.node, method).unwrap_or_else(|_| resume_unwind(Box::new(PLANTED_PANIC)));
    }
}

impl SimMachine for Unreliable {
    fn digest(&self) -> u64 {
        self.list.digest()
    }
}

impl StateMachine for Unreliable {
    type Output = ();

    fn look_ahead(&mut self, _: &[Entry]) {
        self.enter(Method::LookAhead);
    }

    fn apply(&mut self, id: EntryId, command: Bytes) {
        self.list.apply(id, command);
    }

    fn try_apply(&mut self, id: EntryId, command: Bytes) -> io::Result<()> {
        self.faults.try_enter(self.node, Method::Apply)?;
        self.list.try_apply(id, command)
    }

    fn applied(&mut self, _: Index) {
        self.enter(Method::Applied);
    }

    fn replay_bytes(&self) -> u64 {
        self.enter(Method::ReplayBytes);
        0
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        self.enter(Method::Freeze);
        let frozen = self.list.freeze();
        let faults = self.faults.clone();
        let node = self.node;
        Box::new(move |sink: &mut dyn io::Write| {
            faults.try_enter(node, Method::WriteTo)?;
            frozen.write_to(sink)
        })
    }

    fn restore(&mut self, source: &mut dyn io::Read) -> io::Result<()> {
        self.faults.try_enter(self.node, Method::Restore)?;
        self.list.restore(source)
    }
}
