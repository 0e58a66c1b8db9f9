//! An operator acts on real processes, rightly and wrongly, while a client writes: the short form
//! of the simulation in `raft_core::members`. The seed chooses the order of the acts and their
//! nodes. `MOON_SEED=n` runs another one.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use raft_core::sim::rng::Rng;
use raft_core::sim::seeds::for_each_seed;

use super::*;

/// An act on one member. It leaves all members running.
type Act = fn(&mut Cluster, usize);

const ACTS: [(&str, Act); 11] = [
    ("cuts the power of all", Cluster::cut_power),
    ("wipes the disk, and brings the former one back", Cluster::mount_late),
    ("brings back an older copy", Cluster::restore_copy),
    ("gives it the directory of another node", Cluster::mix_up),
    ("replaces it by a new node", Cluster::replace),
    ("wipes its disk as a learner", Cluster::wipe_learner),
    ("moves it to another address", Cluster::relocate),
    ("mistypes its address", Cluster::mistype),
    ("demotes it just after another node has ended", Cluster::demote_too_many),
    ("wipes its disk", Cluster::wipe),
    ("loses all others, and recovers it", Cluster::recover),
];

struct Cluster {
    folder: TempDir,
    /// Of three members and one spare node.
    ports: Vec<Ports>,
    processes: Vec<Option<Guard>>,
    members: BTreeSet<usize>,
    /// The numbers of the acknowledged keys. The client writes only while it holds the lock.
    acknowledged: Arc<Mutex<Vec<u64>>>,
}

#[test]
fn no_acknowledged_write_is_lost_under_a_random_operator() {
    for_each_seed(1, |seed| {
        println!("seed {seed}");
        run(Rng::new(seed, "operator"));
        Ok(())
    });
}

fn run(mut rng: Rng) {
    let mut cluster = Cluster::new();
    let is_done = Arc::new(AtomicBool::new(false));
    let client = std::thread::spawn({
        let ports: Vec<u16> = cluster.ports.iter().map(|ports| ports.resp).collect();
        let is_done = Arc::clone(&is_done);
        let acknowledged = Arc::downgrade(&cluster.acknowledged);
        move || {
            for (number, port) in (0..).zip(ports.iter().cycle()) {
                std::thread::sleep(Duration::from_millis(10));
                let Some(list) = acknowledged.upgrade().filter(|_| !is_done.load(Ordering::SeqCst)) else {
                    return;
                };
                let mut list = list.lock().unwrap();
                if exchange(*port, &format!("SET {number} x\r\nQUIT\r\n")).starts_with("+OK") {
                    list.push(number);
                }
            }
        }
    });
    let mut acts = ACTS.to_vec();
    while !acts.is_empty() {
        let (what, act) = acts.swap_remove(rng.below(acts.len() as u64) as usize);
        let id = *rng.pick(&cluster.members());
        println!("node {id}: {what}");
        act(&mut cluster, id);
        cluster.wait_until_ready();
        let before = cluster.acknowledged.lock().unwrap().len();
        wait_until("a write", || cluster.acknowledged.lock().unwrap().len() > before);
    }
    is_done.store(true, Ordering::SeqCst);
    client.join().unwrap();
    cluster.wait_until_level();
    let keys: Vec<String> = cluster.acknowledged.lock().unwrap().iter().map(u64::to_string).collect();
    let mut reply = String::new();
    let port = cluster.ports[cluster.members()[0]].resp;
    let deadline = Instant::now() + TIMEOUT;
    while !reply.starts_with(':') && Instant::now() < deadline {
        reply = exchange(port, &format!("EXISTS {}\r\nQUIT\r\n", keys.join(" ")));
    }
    assert_eq!(reply, format!(":{}\r\n+OK\r\n", keys.len()));
}

/// All that a port answers to a request; less if its node is down or ends.
pub(super) fn exchange(port: u16, request: &str) -> String {
    let mut reply = String::new();
    let _ = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut reply)
    });
    reply
}

fn free_port() -> u16 {
    free_ports(1)[0]
}

/// The acts.
impl Cluster {
    fn cut_power(&mut self, _: usize) {
        self.members().into_iter().for_each(|id| self.kill(id));
        self.members().into_iter().for_each(|id| self.start(id, &[]));
    }

    fn wipe(&mut self, id: usize) {
        self.lose(id);
        self.start(id, &[]);
    }

    fn mount_late(&mut self, id: usize) {
        self.kill(id);
        fs::rename(self.directory(id), self.path("volume")).unwrap();
        self.start(id, &[]);
        self.wait_until_ready();
        self.lose(id);
        fs::rename(self.path("volume"), self.directory(id)).unwrap();
        self.start(id, &[]);
    }

    fn restore_copy(&mut self, id: usize) {
        self.kill(id);
        self.copy(id);
        self.start(id, &[]);
        self.wait_until_ready();
        self.lose(id);
        fs::rename(self.path("copy"), self.directory(id)).unwrap();
        self.expect_refusal(id, "is an older copy");
        self.wipe(id);
    }

    fn mix_up(&mut self, id: usize) {
        let other = self.others(id)[0];
        [id, other].into_iter().for_each(|id| self.kill(id));
        self.copy(other);
        fs::rename(self.directory(id), self.path("own")).unwrap();
        fs::rename(self.path("copy"), self.directory(id)).unwrap();
        self.start(other, &[]);
        self.expect_refusal(id, &format!("is the log of node {other}"));
        self.lose(id);
        fs::rename(self.path("own"), self.directory(id)).unwrap();
        self.start(id, &[]);
    }

    /// The others keep their conf files.
    fn replace(&mut self, id: usize) {
        let spare = (0..4).find(|id| !self.members.contains(id)).unwrap();
        self.add(spare);
        self.order(&["remove", &id.to_string()]);
        self.members.remove(&id);
        self.lose(id);
    }

    fn wipe_learner(&mut self, id: usize) {
        self.order(&["demote", &id.to_string()]);
        self.wipe(id);
        self.wait_until_ready();
        self.order(&["promote", &id.to_string()]);
    }

    fn relocate(&mut self, id: usize) {
        self.kill(id);
        self.ports[id].rpc = free_port();
        self.write_conf(&id.to_string(), 4);
        self.start(id, &[]);
    }

    fn mistype(&mut self, id: usize) {
        let output = self.kvctl(&["add", &id.to_string(), &self.address(self.others(id)[0])]);
        assert!(!output.status.success(), "{}", text(&output));
    }

    fn demote_too_many(&mut self, id: usize) {
        let other = self.others(id)[0];
        self.kill(other);
        let output = self.kvctl(&["demote", &id.to_string()]);
        assert!(!output.status.success(), "{}", text(&output));
        self.start(other, &[]);
    }

    fn recover(&mut self, id: usize) {
        let acknowledged = Arc::clone(&self.acknowledged);
        let pause = acknowledged.lock().unwrap();
        self.wait_until_level();
        let others = self.others(id);
        others.iter().for_each(|other| self.lose(*other));
        self.kill(id);
        drop(pause);
        let output = self.kvserver(id, &["recover", "--force"]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
        self.start(id, &[]);
        others.into_iter().for_each(|other| self.add(other));
    }
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster = Cluster {
            folder: tempfile::tempdir().unwrap(),
            ports: (0..4).map(|_| Ports { rpc: free_port(), resp: free_port(), http: free_port() }).collect(),
            processes: (0..4).map(|_| None).collect(),
            members: (0..3).collect(),
            acknowledged: Arc::default(),
        };
        for id in 0..3 {
            cluster.write_conf(&id.to_string(), 3);
            cluster.start(id, &[]);
        }
        cluster.wait_until_ready();
        cluster
    }

    fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    fn others(&self, id: usize) -> Vec<usize> {
        self.members.iter().copied().filter(|other| *other != id).collect()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn directory(&self, id: usize) -> PathBuf {
        self.path(&format!("data/node-{id}"))
    }

    fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id].rpc)
    }

    fn write_conf(&self, name: &str, nodes: usize) -> PathBuf {
        let mut text = format!("cluster=operator-{}\nrequest_timeout_ms=1000\n", std::process::id());
        for (id, Ports { rpc, resp, http }) in self.ports.iter().enumerate().take(nodes) {
            text += &format!(
                "node{id}ip=127.0.0.1\nnode{id}port={rpc}\nnode{id}resp={resp}\nnode{id}http={http}\n"
            );
        }
        let path = self.path(&format!("{name}.conf"));
        fs::write(&path, text).unwrap();
        path
    }

    fn kvserver(&self, id: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(server_path());
        command.current_dir(self.folder.path()).args(arguments).stdin(Stdio::null());
        command.args(["--id", &id.to_string(), "-f", &format!("{id}.conf"), "--data", "data"]);
        command
    }

    fn start(&mut self, id: usize, flags: &[&str]) {
        let log = fs::File::create(self.path(&format!("{id}.log"))).unwrap();
        self.processes[id] = Some(Guard::start(self.kvserver(id, flags).stdout(Stdio::null()).stderr(log)));
    }

    fn log(&self, id: usize) -> String {
        fs::read_to_string(self.path(&format!("{id}.log"))).unwrap_or_default()
    }

    fn expect_refusal(&mut self, id: usize, reason: &str) {
        self.start(id, &[]);
        assert!(!self.processes[id].take().unwrap().wait_for_end().success());
        assert!(self.log(id).contains(reason), "no {reason:?}");
    }

    fn kill(&mut self, id: usize) {
        self.processes[id] = None;
    }

    fn lose(&mut self, id: usize) {
        self.kill(id);
        fs::remove_dir_all(self.directory(id)).unwrap();
    }

    fn copy(&self, id: usize) {
        assert!(
            Command::new("cp")
                .arg("-a")
                .arg(self.directory(id))
                .arg(self.path("copy"))
                .status()
                .unwrap()
                .success()
        );
    }

    fn add(&mut self, id: usize) {
        self.write_conf(&id.to_string(), 4);
        self.start(id, &["--join"]);
        self.order(&["add", &id.to_string(), &self.address(id)]);
        self.members.insert(id);
    }

    fn kvctl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(kvctl_path());
        command.arg("-f").arg(self.write_conf("kvctl", 4)).arg("member").args(arguments).output().unwrap()
    }

    /// A change may be refused while a node starts. Repeated, a removal finds no member.
    fn order(&self, arguments: &[&str]) {
        wait_for_ok(TIMEOUT, || {
            let output = self.kvctl(arguments);
            let is_done =
                output.status.success() || arguments[0] == "remove" && text(&output).contains("no member");
            if is_done { Ok(()) } else { Err(format!("{}: {}", arguments.join(" "), text(&output))) }
        });
    }

    fn page(&self, id: usize, path: &str) -> String {
        exchange(
            self.ports[id].http,
            &format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n"),
        )
    }

    fn wait_until_ready(&self) {
        let is_ready = |id: &usize| self.page(*id, "/readyz").starts_with("HTTP/1.1 200");
        wait_until("all members are ready", || self.members.iter().all(is_ready));
    }

    /// Waits until all members have the same state.
    fn wait_until_level(&self) {
        let state = |id: &usize| {
            let status: serde_json::Value =
                serde_json::from_str(self.page(*id, "/status").split_once("\r\n\r\n")?.1).ok()?;
            Some(format!("{} {}", status.get("applied_index")?, status.get("state_hash")?))
        };
        wait_until("all members have one state", || {
            let states: BTreeSet<Option<String>> = self.members.iter().map(state).collect();
            states.len() == 1 && !states.contains(&None)
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (0..4).for_each(|id| println!("node {id}:\n{}", self.log(id)));
        }
    }
}
