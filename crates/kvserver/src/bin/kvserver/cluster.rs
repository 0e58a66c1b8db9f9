//! `kvserver cluster`: the nodes of a conf file as child processes of this one, once for each
//! shard.
//!
//! Every child is asked to stop by closing its standard input. That also happens when this process
//! dies in whatever way, so no node outlives it unnoticed. A child that ends is reported and not
//! started again. If failures leave a shard no majority before it has come up, all are stopped.
//!
//! The nodes divide the cores among them, because extra workers cost CPU time.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kv_client::{ClerkConfig, RuntimeClerk};
use kv_config::Config;
use kv_config::{ENVIRONMENT_PREFIX, MAX_NODE_ID, TlsClients, is_secret, local_cluster, look_up};
use kv_protocol::command::{Member, NodeStatus};
use kvserver::daemon::stop_signals;
use signal_hook::consts::{SIGCHLD, SIGHUP};
use signal_hook::iterator::Signals;

use crate::shards::{self, Shard};
use crate::{SettingArguments, environment};

/// How long the nodes may take to elect a leader before that is remarked upon.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The time after a node's own limit for stopping, until it is killed.
const STOP_MARGIN: Duration = Duration::from_secs(3);

/// Nodes of a cluster without a conf file and without -n.
const DEFAULT_NODES: usize = 3;

/// A running node.
struct Node<'a> {
    shard: &'a Shard,
    id: u64,
    child: Child,
    ended: bool,
}

impl Node<'_> {
    fn name(&self) -> String {
        self.shard.node_name(self.id)
    }
}

pub(crate) fn run(
    count: Option<usize>,
    wanted_shards: Option<usize>,
    has_witness: bool,
    log_dir: Option<PathBuf>,
    settings: &SettingArguments,
) -> Result<(), String> {
    let mut settings = with_conf_file(settings, count)?;
    if has_witness {
        let loaded = Config::load(settings.conf_file(), environment(), settings.flags()?);
        let nodes = loaded.map_err(|error| error.to_string())?.0.nodes;
        let key = format!("node{}witness", nodes.into_keys().last().unwrap_or_default());
        settings.set.retain(|(other, _)| !other.eq_ignore_ascii_case(&key));
        settings.set.push((key, "on".to_owned()));
    }
    let settings = &settings;
    let config = settings.load()?;
    let file = settings.conf_file();
    if let Some(count) = count
        && count != config.nodes.len()
    {
        let found = config.nodes.len();
        return Err(format!(
            "-n {count}: {} has {found} nodes; give as many or leave -n out",
            file.display()
        ));
    }
    let shard_count = shards::count(&config, wanted_shards)?;
    let settings = with_shared_machine(settings, &config, shard_count.unwrap_or(1));
    let stop_time = config.settings.drain_ms + config.settings.stop_timeout_ms + STOP_MARGIN;
    let shards = shards::lay_out(settings, config, shard_count)?;
    shards::share_secret(&shards)?;
    if let Some(dir) = &log_dir {
        std::fs::create_dir_all(dir)
            .map_err(|error| format!("cannot create log directory {}: {error}", dir.display()))?;
    }
    // Before the first child, so that no signal and no end of a child is missed.
    let mut signals = Signals::new(stop_signals().into_iter().chain([SIGCHLD]))
        .map_err(|error| format!("cannot listen for signals: {error}"))?;

    let program = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let mut nodes = Vec::new();
    for shard in &shards {
        for id in shard.config.nodes.keys() {
            nodes.push(start(&program, shard, *id, log_dir.as_deref())?);
        }
    }
    let stopping = Arc::new(AtomicBool::new(false));
    let announcer = std::thread::spawn({
        let shards = shards.clone();
        let stopping = Arc::clone(&stopping);
        let pids: Vec<u32> = nodes.iter().map(|node| node.child.id()).collect();
        move || announce(&shards, shard_count.is_some(), &pids, &stopping)
    });

    let end = watch(&mut signals, &mut nodes, &program, || !announcer.is_finished());
    stopping.store(true, Ordering::Release);
    let result = match end {
        End::Signal => stop(nodes, Instant::now() + stop_time, &mut signals),
        End::FailedStart(failure) => {
            // The others may fail for the same reason.
            let _ = stop(nodes, Instant::now() + stop_time, &mut signals);
            let log = log_dir.map_or_else(|| "above".to_owned(), |dir| format!("in {}", dir.display()));
            Err(format!("the cluster cannot start: {failure}. Its log {log} names the cause"))
        }
        End::AllExited => Err("every node has exited".to_owned()),
    };
    let announced = announcer.join().map_err(|_| "the thread that announces the cluster panicked")?;
    result.and(announced)
}

/// The settings with a conf file: the given one, or that of the data directory, which is written if
/// it is missing.
fn with_conf_file(settings: &SettingArguments, count: Option<usize>) -> Result<SettingArguments, String> {
    if settings.file.is_some() {
        return Ok(settings.clone());
    }
    let nodes = count.unwrap_or(DEFAULT_NODES);
    let command = format!("kvserver cluster -n {nodes}");
    if !(1..=MAX_NODE_ID as usize + 1).contains(&nodes) {
        return Err(format!("{command}: a cluster has 1 to {} nodes", MAX_NODE_ID + 1));
    }
    let text = local_cluster(nodes);
    // The data directory may come from a flag or from the environment.
    let (config, _) = Config::parse(Path::new(&command), &text, environment(), settings.flags()?)
        .map_err(|error| error.to_string())?;
    let path = config.settings.data.join("cluster.conf");
    if !path.exists() {
        std::fs::create_dir_all(&config.settings.data)
            .and_then(|()| std::fs::write(&path, text + "data=.\n"))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    let mut set = settings.set.clone();
    set.retain(|(key, _)| !key.eq_ignore_ascii_case("data"));
    Ok(SettingArguments { file: Some(path), data: Some(config.settings.data), set })
}

/// Gives each node its share of the cores and of the container's memory, unless these are set. More
/// workers than cores would only wake each other and wait for a CPU.
fn with_shared_machine(settings: &SettingArguments, config: &Config, shards: usize) -> SettingArguments {
    let mut settings = settings.clone();
    if config.settings.workers == 0 {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        settings.set.retain(|(key, _)| !key.eq_ignore_ascii_case("workers"));
        settings.set.push(("workers".to_owned(), cores.div_ceil(config.nodes.len() * shards).to_string()));
    }
    if config.settings.container_memory_percent == 100 {
        let key = "container_memory_percent";
        settings.set.retain(|(other, _)| !other.replace('-', "_").eq_ignore_ascii_case(key));
        settings.set.push((key.to_owned(), (100 / (config.nodes.len() * shards)).max(1).to_string()));
    }
    settings
}

/// The arguments with which one node is run, by this process or by hand.
fn node_arguments(id: u64, settings: &SettingArguments) -> Result<Vec<String>, String> {
    let text = |path: &Path| {
        path.to_str().map(str::to_owned).ok_or_else(|| format!("{} is not UTF-8", path.display()))
    };
    let mut arguments = vec!["--id".to_owned(), id.to_string(), "-f".to_owned(), text(settings.conf_file())?];
    if let Some(data) = &settings.data {
        arguments.extend(["--data".to_owned(), text(data)?]);
    }
    // Other users of the machine see the arguments of a process, and logs show them.
    for (key, value) in settings.set.iter().filter(|(key, _)| !is_secret(key)) {
        arguments.extend(["--set".to_owned(), format!("{key}={value}")]);
    }
    Ok(arguments)
}

fn start<'a>(program: &Path, shard: &'a Shard, id: u64, log_dir: Option<&Path>) -> Result<Node<'a>, String> {
    let settings = &shard.settings;
    let name = shard.node_name(id);
    let mut command = Command::new(program);
    for (key, secret) in settings.set.iter().filter(|(key, _)| is_secret(key)) {
        command.env(format!("{ENVIRONMENT_PREFIX}{}", key.to_uppercase().replace('-', "_")), secret);
    }
    // A group of its own: Ctrl-C in a terminal reaches this process only, which then shuts the
    // nodes down gracefully.
    command
        .args(node_arguments(id, settings)?)
        .arg("--stop-with-stdin")
        .stdin(Stdio::piped())
        .process_group(0);
    match log_dir {
        Some(dir) => {
            let path = dir.join(format!("{}.log", name.replace(' ', "-")));
            let log = File::options().create(true).append(true).open(&path);
            let log = log.and_then(|log| Ok((log.try_clone()?, log)));
            let (out, err) = log.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
            command.stdout(out).stderr(err);
        }
        None => {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        }
    }
    let mut child = command.spawn().map_err(|error| format!("cannot start {name}: {error}"))?;
    if let Some(out) = child.stdout.take() {
        relay(name.clone(), out);
    }
    if let Some(err) = child.stderr.take() {
        relay(name, err);
    }
    Ok(Node { shard, id, child, ended: false })
}

/// Copies a node's lines to standard error with its name before them, until the node closes its
/// end.
fn relay(name: String, from: impl Read + Send + 'static) {
    std::thread::spawn(move || {
        let mut lines = BufReader::new(from);
        let mut line = Vec::new();
        while lines.read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            let mut out = format!("{name} | ").into_bytes();
            out.extend_from_slice(line.strip_suffix(b"\n").unwrap_or(&line));
            out.push(b'\n');
            // An error means that standard error is closed. The loop goes on reading, because the
            // node would block on a full pipe.
            let _ = std::io::stderr().lock().write_all(&out);
            line.clear();
        }
    });
}

/// Why the cluster ends.
enum End {
    Signal,
    /// Says which node has failed before the cluster came up, and how.
    FailedStart(String),
    AllExited,
}

/// Reports the nodes that end, until the cluster has to end.
fn watch(
    signals: &mut Signals,
    nodes: &mut [Node<'_>],
    program: &Path,
    is_starting: impl Fn() -> bool,
) -> End {
    for signal in signals.forever() {
        if signal != SIGCHLD {
            return End::Signal;
        }
        for index in 0..nodes.len() {
            if nodes[index].ended {
                continue;
            }
            let Ok(Some(status)) = nodes[index].child.try_wait() else { continue };
            nodes[index].ended = true;
            let node = &nodes[index];
            let running = nodes.iter().filter(|it| std::ptr::eq(it.shard, node.shard) && !it.ended).count();
            let lacks_majority = 2 * running <= node.shard.config.nodes.len();
            if status.code().is_some_and(|code| code != 0) && lacks_majority && is_starting() {
                return End::FailedStart(format!("{} {}", node.name(), describe(status)));
            }
            let settings = &node.shard.settings;
            let mut again = node_arguments(node.id, settings).unwrap_or_default();
            for (key, _) in settings.set.iter().filter(|(key, _)| is_secret(key)) {
                again.extend(["--set".to_owned(), format!("{key}=...")]);
            }
            say!(
                "kvserver: {} (pid {}) {}. It is not started again; to do so:\n  {}",
                node.name(),
                node.child.id(),
                describe(status),
                command_line(program, &again),
            );
        }
        if nodes.iter().all(|node| node.ended) {
            break;
        }
    }
    End::AllExited
}

/// A command as it is typed in a shell.
fn command_line(program: &Path, arguments: &[String]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./=:,+@%".contains(c);
    let word = |word: &str| match word {
        plain if !plain.is_empty() && plain.chars().all(is_plain) => plain.to_owned(),
        other => format!("'{}'", other.replace('\'', r"'\''")),
    };
    let program = program.to_string_lossy();
    let words = std::iter::once(&*program).chain(arguments.iter().map(String::as_str));
    words.map(word).collect::<Vec<_>>().join(" ")
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => format!("exited: {status}"),
    }
}

/// Lets the nodes stop, kills those that do not, and says which did not end well. A second signal
/// kills at once.
fn stop(mut nodes: Vec<Node<'_>>, deadline: Instant, signals: &mut Signals) -> Result<(), String> {
    say!("kvserver: stopping {} nodes", nodes.iter().filter(|node| !node.ended).count());
    let mut bad = Vec::new();
    for node in nodes.iter_mut().filter(|node| !node.ended) {
        drop(node.child.stdin.take());
    }
    while nodes.iter().any(|node| !node.ended) {
        // The kernel and the shell may both send SIGHUP when a terminal is closed.
        let again = signals.pending().any(|signal| signal != SIGCHLD && signal != SIGHUP);
        let hurry = again || Instant::now() >= deadline;
        for node in nodes.iter_mut().filter(|node| !node.ended) {
            match node.child.try_wait() {
                Ok(Some(status)) => {
                    node.ended = true;
                    if !status.success() {
                        bad.push(format!("{} {}", node.name(), describe(status)));
                    }
                }
                Ok(None) if hurry => {
                    // It may have ended in between; the next round sees how.
                    let _ = node.child.kill();
                }
                Ok(None) => {}
                Err(error) => {
                    node.ended = true;
                    bad.push(format!("{}: {error}", node.name()));
                }
            }
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    if bad.is_empty() { Ok(()) } else { Err(bad.join("; ")) }
}

/// Waits for the leaders, with `joins` makes one store of the shards, and prints the addresses of
/// all nodes.
///
/// # Errors
/// The shards were not set up. The nodes keep running.
fn announce(shards: &[Shard], joins: bool, pids: &[u32], stopping: &AtomicBool) -> Result<(), String> {
    let is_stopping = || stopping.load(Ordering::Acquire);
    let config = &shards[0].config;
    let attempt_timeout = Duration::from_millis(500);
    let clerk_config = ClerkConfig { attempt_timeout, ..Default::default() };
    let clerk = config.client_tls().map_err(std::io::Error::other).and_then(|tls| {
        let credentials = config.settings.credentials()?;
        let runtime = kv_process::runtime::start_for_clerk()?;
        RuntimeClerk::new(runtime, endpoints(config), clerk_config, tls, credentials)
    });
    let clerk = match clerk {
        Ok(clerk) => clerk,
        Err(error) => {
            say!("kvserver: cannot ask the nodes for their state: {error}");
            return if joins { Err("the shards were not set up".to_owned()) } else { Ok(()) };
        }
    };
    let await_one = |(shard, pids)| await_leader(&clerk, shard, pids, stopping);
    let states = shards.iter().zip(pids.chunks(config.nodes.len())).map(await_one).collect();
    let Some::<Vec<_>>(states) = states else { return Ok(()) };
    if joins && let Err(problem) = shards::join(shards, &clerk, TIMEOUT, &is_stopping) {
        if is_stopping() {
            return Ok(());
        }
        say!("kvserver: cannot set up the shards: {problem}. The nodes keep running");
        return Err(format!("the shards were not set up: {problem}"));
    }
    print_table(shards, &states);
    Ok(())
}

/// The peer ports of the nodes.
fn endpoints(config: &Config) -> Vec<SocketAddr> {
    // Each node listens on the first address of its name.
    let address = |id: &u64| look_up(&config.member(*id)?.rpc).ok()?.first().copied();
    config.nodes.iter().map(|(id, node)| address(id).unwrap_or(node.rpc)).collect()
}

/// Returns the states of the nodes once they agree on a leader, or `None` if they are stopped
/// first. The process ids show that the answers come from these nodes, and not from others at the
/// same addresses.
fn await_leader(
    clerk: &RuntimeClerk,
    shard: &Shard,
    pids: &[u32],
    stopping: &AtomicBool,
) -> Option<Vec<NodeStatus>> {
    let config = &shard.config;
    let endpoints = endpoints(&shard.config);
    let started = Instant::now();
    let mut remarked = false;
    while !stopping.load(Ordering::Acquire) {
        let states: Vec<Option<NodeStatus>> = endpoints
            .iter()
            .zip(pids)
            .map(|(node, pid)| clerk.status(*node).ok().filter(|status| status.pid == *pid))
            .collect();
        let leader = states.iter().flatten().find_map(|state| state.leader_id);
        let all = states.iter().flatten().filter(|state| state.leader_id == leader).count();
        if leader.is_some_and(|id| !config.is_witness(id)) && all == config.nodes.len() {
            return states.into_iter().collect();
        }
        if started.elapsed() > TIMEOUT && !remarked {
            remarked = true;
            let missing: Vec<String> = config
                .nodes
                .keys()
                .zip(&states)
                .filter(|(_, state)| state.is_none())
                .map(|(id, _)| id.to_string())
                .collect();
            let who = if missing.is_empty() { "none".to_owned() } else { missing.join(", ") };
            let of = shard.number.map(|number| format!(" of shard {number}")).unwrap_or_default();
            say!("kvserver: still waiting for a leader{of}; nodes that do not answer: {who}");
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    None
}

fn print_table(shards: &[Shard], states: &[Vec<NodeStatus>]) {
    let member = |config: &Config, id: u64| {
        let member = config.member(id)?;
        Some(if config.is_witness(id) { Member { resp: String::new(), ..member } } else { member })
    };
    let members = |config: &Config| Vec::from_iter(config.nodes.keys().filter_map(|id| member(config, *id)));
    let first = &shards[0];
    let mut hint = String::new();
    let config = &first.config;
    let file = first.settings.conf_file();
    let nodes = members(&first.config);
    let redis = nodes.iter().find_map(|node| node.resp.rsplit_once(':'));
    if let Some((host, port)) = redis {
        let host = host.trim_matches(['[', ']']);
        let settings = &config.settings;
        let mut options = String::new();
        if let Some(ca) = &settings.tls_ca {
            options = format!(" --tls --cacert {}", ca.display());
        }
        if let (TlsClients::All, Some(cert), Some(key)) =
            (settings.tls_clients, &settings.tls_cert, &settings.tls_key)
        {
            options += &format!(" --cert {} --key {}", cert.display(), key.display());
        }
        if settings.password.reveal().is_some() || settings.password_file.is_some() {
            options += " --askpass";
        }
        hint = format!("\nTry: redis-cli -h {host} -p {port}{options} set greeting hello");
    }
    if let Some(node) = nodes.iter().find(|node| !node.http.is_empty() && !config.is_witness(node.id)) {
        let scheme = if config.settings.tls_cert.is_some() { "https" } else { "http" };
        hint.insert_str(0, &format!("\nDashboard: {scheme}://{}/\n", node.http));
    }
    let line = |[shard, node, role, rpc, redis, cluster, http, pid]: [&str; 8]| match first.number {
        None => format!("{node:<5} {role:<9} {rpc:<22} {redis:<22} {http:<22} {pid}\n"),
        Some(_) => {
            format!("{shard:<5} {node:<4} {role:<9} {rpc:<16} {redis:<16} {cluster:<16} {http:<16} {pid}\n")
        }
    };
    let mut out =
        format!("\n{}", line(["shard", "node", "role", "rpc", "redis", "redis cluster", "http", "pid"]));
    let shown = |address: String| if address.is_empty() { "-".to_owned() } else { address };
    for (number, (shard, states)) in shards.iter().zip(states).enumerate() {
        for (Member { id, rpc, resp, http }, state) in members(&shard.config).into_iter().zip(states) {
            let cluster = shown(beside(&resp, config.settings.cluster_port_offset).unwrap_or_default());
            let number = number.to_string();
            let role = if config.is_witness(id) { "witness" } else { state.role.as_str() };
            let id = id.to_string();
            let pid = state.pid.to_string();
            out += &line([&number, &id, role, &rpc, &shown(resp), &cluster, &shown(http), &pid]);
        }
    }
    out += &further_ports(first, &nodes);
    out += &hint;
    // As this program was started, so that the line works in the same place.
    let program = std::env::args_os().next().map_or_else(|| "kvserver".into(), PathBuf::from);
    let status = ["ctl", "-f", &file.to_string_lossy(), "status"].map(str::to_owned);
    out += &format!("\n     {}\nCtrl-C stops all nodes.\n", command_line(&program, &status));
    // Standard output may be closed; the cluster runs anyway.
    let _ = std::io::stdout().lock().write_all(out.as_bytes());
}

/// Returns the lines with the cluster ports, Sentinel ports and replica ports that a shard has.
fn further_ports(shard: &Shard, nodes: &[Member]) -> String {
    let settings = &shard.config.settings;
    let has_cluster_port = settings.strict_ports || shard.number.is_some();
    let master = format!(" (master name: {})", settings.cluster);
    let mut lines = String::new();
    for (title, offset, note) in [
        ("Cluster ports:", if has_cluster_port { settings.cluster_port_offset } else { 0 }, ""),
        ("Sentinel ports:", settings.sentinel_port_offset, master.as_str()),
        ("Replica ports:", settings.replica_port_offset, ""),
    ] {
        let addresses: Vec<String> = nodes.iter().filter_map(|node| beside(&node.resp, offset)).collect();
        if !addresses.is_empty() {
            lines += &format!("\n{title:<15} {}{note}", addresses.join(" "));
        }
    }
    if lines.is_empty() { lines } else { lines + "\n" }
}

/// Returns the address whose port is `offset` above that of `redis`. An offset of 0 is no port.
fn beside(redis: &str, offset: u16) -> Option<String> {
    let (host, port) = redis.rsplit_once(':').filter(|_| offset > 0)?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(offset)?))
}
