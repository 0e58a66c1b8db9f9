//! `Host`: a simulated machine, with an address, a name, clocks, and one process.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use super::Group;
use crate::engine::fiber::group::{self, GroupCore};
use crate::engine::fiber::{self, JoinHandle, park, shielded};
use crate::engine::host::{DEFAULT_HOST, HostId, MILLION};
use crate::engine::network::{self, Network};
use crate::engine::scheduler::simulated::{RunId, SimState};
use crate::engine::scheduler::worker::Worker;

/// A machine in a simulation. A fiber runs on the host of the fiber that spawned it, and a socket
/// belongs to the host that opened it. Clones refer to the same machine.
///
/// All methods but [`name`](Host::name), [`ip`](Host::ip) and [`current`](Host::current) panic
/// outside the host's simulation.
///
/// ```
/// use std::io::{Write, read_to_string};
/// use fiber_runtime::net::{TcpListener, TcpStream};
/// use fiber_runtime::sim::{Host, Sim};
///
/// // SAFETY: no fiber waits while it uses a thread-local.
/// unsafe { Sim::with_seed(7) }.run(|| {
///     let server = Host::new("server");
///     server.spawn(|| TcpListener::bind("0.0.0.0:80")?.accept()?.0.write_all(b"hello")).detach();
///     let client = Host::new("client").spawn(|| read_to_string(TcpStream::connect("server:80")?));
///     assert_eq!(client.join().unwrap().unwrap(), "hello");
/// });
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Host {
    run: RunId,
    id: HostId,
    name: Arc<str>,
}

impl Host {
    /// Adds a machine with a new IPv4 address. From now on `name` resolves to that address, also
    /// if an older host has the same name.
    ///
    /// # Panics
    /// Panics outside a simulation.
    #[track_caller]
    pub fn new(name: &str) -> Self {
        SimState::with_current(|_, sim| Host { run: sim.run(), id: sim.add_host(name), name: name.into() })
            .expect("Host::new is called in a simulation")
    }

    /// Returns the host of the calling fiber, if it was spawned on one.
    pub fn current() -> Option<Host> {
        SimState::with_current(|worker, sim| {
            let id = worker.current_host();
            (id != DEFAULT_HOST).then(|| Host {
                run: sim.run(),
                id,
                name: sim.host(id).process.name.as_str().into(),
            })
        })?
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the address at which other hosts reach this one.
    pub fn ip(&self) -> IpAddr {
        network::ip_of(self.id)
    }

    /// Spawns a fiber on the host, named after it. After a crash or a kill this starts the host
    /// again.
    pub fn spawn<F, T>(&self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Group { core: self.start_process() }.spawn(body)
    }

    /// Stops the process, as `SIGSTOP` does: none of its fibers runs until [`thaw`](Host::thaw).
    /// The host still accepts connections and buffers bytes, and its clocks go on.
    pub fn freeze(&self) {
        self.with_sim(|worker, sim| {
            sim.freeze(self.id);
            if worker.current_host() == self.id {
                park::yield_now();
            }
        });
    }

    /// Lets the fibers of a frozen host run again, as `SIGCONT` does.
    pub fn thaw(&self) {
        self.with_sim(|worker, sim| sim.thaw(worker, self.id));
    }

    /// Cuts the power. The host goes silent, and its bytes in flight are lost. Peers notice nothing
    /// until the next [`spawn`](Host::spawn); from then on, what they send is answered by a reset.
    /// The fibers end as with [`kill`](Host::kill).
    ///
    /// # Panics
    /// Panics as [`kill`](Host::kill) does.
    pub fn crash(&self) {
        self.end_process(Network::crash);
    }

    /// Kills the process, as `SIGKILL` does. Peers receive what was written, and then the end of
    /// the stream, or a reset if input was unread.
    ///
    /// The descriptors that the host has opened are closed, and its locks on files are released.
    /// A `File` that outlives the host fails with `EBADF`, and may be dropped.
    ///
    /// Then the fibers unwind, and have ended when this returns. Their destructors and
    /// [`shielded`] sections run, but cannot use the network or those descriptors. A caller on this
    /// host does not return, but unwinds. Panics of these fibers do not fail the run.
    ///
    /// A fiber that waits in `std` or libc cannot unwind. It never runs again, and its memory is
    /// leaked. So is a fiber whose destructor or shielded section sleeps there.
    ///
    /// `std::process::exit` and `std::process::abort` on a host kill that host in the same way.
    ///
    /// # Panics
    /// Panics if a fiber has not ended after more than ten minutes of virtual time.
    pub fn kill(&self) {
        self.end_process(Network::kill);
    }

    /// Sets what [`time::date`](crate::time::date) returns on this host now. The monotonic clock
    /// does not change.
    pub fn set_date(&self, date: SystemTime) {
        self.with_sim(|_, sim| {
            let mut host = sim.host(self.id);
            host.clock = host.clock.with_date(sim.now(), date);
        });
    }

    /// Makes the host's clocks run fast, or slow if negative: [`time::date`](crate::time::date),
    /// [`time::now`](crate::time::now) and all timers. From then on, instants of this host cannot
    /// be compared with those of others.
    ///
    /// # Panics
    /// Panics if the clocks would stand still or run backwards.
    pub fn set_drift(&self, parts_per_million: i32) {
        let rate = MILLION.saturating_add_signed(parts_per_million);
        assert!(rate > 0, "a drift of {parts_per_million} parts per million stops the clock");
        self.with_sim(|worker, sim| sim.set_rate(worker, self.id, rate));
    }

    pub(super) fn id(&self) -> HostId {
        self.with_sim(|_, _| self.id)
    }

    fn with_sim<T>(&self, body: impl FnOnce(&Worker, &SimState) -> T) -> T {
        SimState::with_current(|worker, sim| (sim.run() == self.run).then(|| body(worker, sim)))
            .flatten()
            .unwrap_or_else(|| panic!("host {} is used outside its simulation", self.name))
    }

    /// Returns the process for a new fiber, and starts one if the last has ended.
    fn start_process(&self) -> Arc<GroupCore> {
        self.with_sim(|worker, sim| {
            // A destructor of a process that ends must not start the next one.
            if let Some(own) = group::current_process().filter(|_| worker.current_host() == self.id) {
                return own;
            }
            if sim.host(self.id).process.is_cancelled() {
                // Its destructors may have opened files while no caller waited for their end.
                #[cfg(feature = "hook")]
                sim.close_files(self.id);
                sim.host(self.id).process = Arc::new(GroupCore::process(self.name.to_string(), self.id));
                sim.with_network(|network| network.boot(self.id));
            }
            Arc::clone(&sim.host(self.id).process)
        })
    }

    fn end_process(&self, disconnect: fn(&mut Network, HostId)) {
        self.with_sim(|worker, sim| {
            let process = sim.end_process(worker, self.id, disconnect);
            // A caller in the process cannot wait for the others: they may wait for the caller.
            if !process.ids().contains(&fiber::current().id()) {
                shielded(|| sim.wait_for_end(worker, &process));
            }
        });
        group::unwind_if_process_ended();
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("name", &self.name).field("ip", &self.ip()).finish()
    }
}
