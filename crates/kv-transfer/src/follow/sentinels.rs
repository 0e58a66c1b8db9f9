//! The Sentinels of a master: how they are found, what they say, and how their monitoring ends and
//! begins again.
//!
//! ```text
//!   take-over:  fence ──► the pause ──┬─► release        failback:  restore
//!                                     └─► restore
//! ```
//!
//! A fenced Sentinel has a quorum that cannot be reached. It names the master to clients and
//! promotes nobody, so kvctl may die at any step without leaving two masters.

use std::collections::HashMap;
use std::time::Duration;

use clap::Args;
use fiber_runtime::{time, with_deadline};
use kv_protocol::source::Monitoring;

use super::large_stack;
use super::server::Server;
use crate::redis::{Connection, OpenError, ServerAddress, is_error, typed};
use crate::servers::Info;

/// Each Sentinel subscribes to this channel of a master, and publishes there every two seconds.
const HELLO_CHANNEL: &str = "__sentinel__:hello";
const HELLO_TIME: Duration = Duration::from_secs(5);

/// How long a Sentinel may take for a connection and its first answers.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A Sentinel has no connection to a master after a failover, a restart or `CLIENT KILL`. It tries
/// to connect once a second.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

/// Most Sentinels of one master. Further ones count as unknown subscribers.
const MAX_SENTINELS: usize = 64;

/// What a fence adds to the quorum. So a later attempt still finds the former one.
const FENCE: u64 = 1_000_000;

/// The fields of `SENTINEL MASTER` that `SENTINEL SET` takes.
const OPTIONS: [&str; 5] = [
    "down-after-milliseconds",
    "failover-timeout",
    "parallel-syncs",
    "notification-script",
    "client-reconfig-script",
];

#[derive(Args, Clone, Default)]
pub struct SentinelFlags {
    /// The login of the Sentinels, if it is not that of the URL
    #[arg(long, value_name = "[USER:]PASSWORD", env = "KVCTL_SENTINEL_LOGIN", hide_env_values = true)]
    sentinel_login: Option<String>,
    /// Go on without Sentinels that neither answer nor send hello messages
    #[arg(long)]
    pub(super) skip_dead_sentinels: bool,
}

/// One Sentinel, and its name for the master.
#[derive(Clone)]
pub(super) struct Sentinel {
    pub(super) address: ServerAddress,
    pub(super) name: String,
    /// Empty if it is not known.
    id: String,
    /// Whether a hello message shows that it runs.
    pub(super) is_heard: bool,
}

/// What a Sentinel says about the master.
#[derive(Clone, Debug)]
pub(super) struct View {
    fields: HashMap<String, String>,
    /// Where it sends clients. That is the new master as soon as a replica is promoted.
    pub(super) master: (String, u16),
}

impl SentinelFlags {
    /// The address of a Sentinel with its login. `address` has the login of the URL.
    pub(super) fn log_in(&self, address: ServerAddress) -> ServerAddress {
        self.sentinel_login.as_ref().map_or_else(|| address.clone(), |login| address.with_login(login))
    }
}

impl View {
    fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    pub(super) fn is_failing_over(&self) -> bool {
        self.field("flags").split(',').any(|flag| flag == "failover_in_progress")
    }

    /// Whether its failover has come to a new master.
    pub(super) fn has_promoted(&self) -> bool {
        self.master.0 != self.field("ip") || self.master.1.to_string() != self.field("port")
    }

    /// Orders views from the oldest to the newest.
    pub(super) fn recency(&self) -> (u64, bool) {
        (self.field("config-epoch").parse().unwrap_or(0), self.has_promoted())
    }

    /// Whether it names a server, by the address or by the `run_id` of its `INFO`.
    pub(super) fn names(&self, address: &ServerAddress, info: &Info) -> bool {
        (&*self.master.0, self.master.1) == address.socket()
            || !self.has_promoted() && info.field("run_id") == Some(self.field("runid"))
    }
}

impl Sentinel {
    pub(super) fn new(address: ServerAddress, name: &str) -> Sentinel {
        Sentinel { address, name: name.to_owned(), id: String::new(), is_heard: false }
    }

    pub(super) fn of(monitoring: &Monitoring, url: &ServerAddress, flags: &SentinelFlags) -> Sentinel {
        let (host, port) = monitoring.sentinel.clone();
        Sentinel::new(flags.log_in(url.neighbour(Some(host), port)), &monitoring.name)
    }

    /// Connects, and runs `body` within a short time.
    fn visit<T>(&self, body: impl FnOnce(&mut Server) -> Result<T, String>) -> Result<T, String> {
        self.address.look_up()?;
        in_time(&self.address, || body(&mut open(&self.address)?))
    }

    pub(super) fn view(&self) -> Result<View, String> {
        self.visit(|server| self.view_at(server))
    }

    pub(super) fn view_at(&self, server: &mut Server) -> Result<View, String> {
        // In this order, the address is never older than the epoch.
        let fields = server.get(&["SENTINEL", "MASTER", &self.name])?;
        Ok(View { fields, master: server.get(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name])? })
    }

    /// Whether anything answers at its address.
    pub(super) fn answers(&self) -> bool {
        let ping = || Server::open(self.address.without_login())?.ask(&["PING"]);
        self.address.look_up().and_then(|()| in_time(&self.address, ping)).is_ok()
    }

    /// # Errors
    /// The user may not run one of these subcommands.
    pub(super) fn may_run(&self, subcommands: &[&[&str]]) -> Result<(), String> {
        self.visit(|server| {
            subcommands.iter().try_for_each(|words| server.may_run(&[&["SENTINEL"], *words].concat()))
        })
    }

    /// Whether it watches any master under this name.
    pub(super) fn watches(&self) -> Result<bool, String> {
        self.visit(|server| Ok(master_names(server)?.contains(&self.name)))
    }

    pub(super) fn monitoring(&self, view: &View) -> Monitoring {
        let (host, port) = self.address.socket();
        let option = |name: &&str| Some(((*name).to_owned(), view.fields.get(*name)?.clone()));
        Monitoring {
            sentinel: (host.to_owned(), port),
            master: view.master.clone(),
            name: self.name.clone(),
            quorum: view.field("quorum").parse::<u64>().unwrap_or(1) % FENCE,
            options: OPTIONS.iter().filter_map(option).collect(),
        }
    }

    pub(super) fn fence(&self, monitoring: &Monitoring) -> Result<(), String> {
        self.set_quorum(monitoring.quorum + FENCE)
    }

    pub(super) fn set_quorum(&self, quorum: u64) -> Result<(), String> {
        self.visit(|server| server.run(&["SENTINEL", "SET", &self.name, "quorum", &quorum.to_string()]))
    }

    pub(super) fn release(&self) -> Result<(), String> {
        self.visit(|server| match server.ask(&["SENTINEL", "REMOVE", &self.name])? {
            reply if is_error(&reply, "ERR No such master") => Ok(()),
            reply => typed::<String>(reply).map(drop).map_err(|error| format!("{}: {error}", self.address)),
        })
    }

    /// Lets it watch the master again. A Sentinel does not reveal its login for a master, so it
    /// gets that of `url`.
    pub(super) fn restore(&self, monitoring: &Monitoring, url: &ServerAddress) -> Result<(), String> {
        let Monitoring { master: (host, port), name, quorum, options, .. } = monitoring;
        if !self.watches()? {
            // It must not fail over before it can log in.
            let words = ["SENTINEL", "MONITOR", name, host, &port.to_string(), &(quorum + FENCE).to_string()];
            self.visit(|server| server.run(&words))?;
        }
        let login = [("auth-user", &url.user), ("auth-pass", &url.password)];
        let login = login.into_iter().filter_map(|(option, value)| Some((option, value.as_ref()?)));
        for (option, value) in login.chain(options.iter().map(|(option, value)| (option.as_str(), value))) {
            match self.visit(|server| server.run(&["SENTINEL", "SET", name, option, value])) {
                // Sentinel takes scripts only from its file, unless that allows more.
                Err(_) if option.ends_with("-script") => {
                    warning!("add `sentinel {option} {name} {value}` to the file of {}", self.address)
                }
                result => result?,
            }
        }
        self.set_quorum(*quorum)
    }

    fn is(&self, other: &Sentinel) -> bool {
        let is_same =
            self.address.socket() == other.address.socket() || !self.id.is_empty() && self.id == other.id;
        is_same && self.name == other.name
    }

    /// Returns its ID, and the other Sentinels that it knows.
    fn peers(&self) -> Result<(String, Vec<Sentinel>), String> {
        self.visit(|server| {
            let peer = |mut fields: HashMap<String, String>| {
                // The port is 0 after another Sentinel has taken the address.
                let port = fields.get("port")?.parse().ok().filter(|port| *port != 0)?;
                let address = self.address.neighbour(fields.remove("ip"), port);
                Some(Sentinel { id: fields.remove("runid")?, ..Sentinel::new(address, &self.name) })
            };
            let listed: Vec<_> = server.get(&["SENTINEL", "SENTINELS", &self.name])?;
            Ok((
                server.get(&["SENTINEL", "MYID"]).unwrap_or_default(),
                listed.into_iter().filter_map(peer).collect(),
            ))
        })
    }
}

pub(super) fn in_time<T>(
    address: &ServerAddress,
    body: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    with_deadline(time::now() + TIMEOUT, body).unwrap_or_else(|_| Err(format!("{address} does not answer")))
}

/// Connects to a Sentinel. It may demand no login.
pub(super) fn open(address: &ServerAddress) -> Result<Server, OpenError> {
    match Connection::try_open(address) {
        Ok(redis) => Ok(Server { address: address.clone(), redis }),
        Err(error) => {
            let is_sentinel = |server: &mut Server| server.info().is_ok_and(|info| info.is_sentinel());
            Server::open(address.without_login()).ok().take_if(is_sentinel).ok_or(error)
        }
    }
}

pub(super) fn master_names(sentinel: &mut Server) -> Result<Vec<String>, String> {
    let listed: Vec<HashMap<String, String>> = sentinel.get(&["SENTINEL", "MASTERS"])?;
    Ok(listed.into_iter().filter_map(|mut fields| fields.remove("name")).collect())
}

/// Asks all at once, so that dead ones cost one timeout together.
pub(super) fn ask_each<T: Send>(all: &[Sentinel], ask: impl Fn(&Sentinel) -> T + Sync) -> Vec<T> {
    let ask = &ask;
    fiber_runtime::scope(|scope| {
        let fibers = Vec::from_iter(all.iter().map(|one| scope.spawn_with(large_stack(), move || ask(one))));
        fibers.into_iter().map(|fiber| fiber.join().unwrap_or_else(|error| error.resume())).collect()
    })
}

/// Adds the Sentinels that those of the list know.
pub(super) fn add_peers(all: &mut Vec<Sentinel>) {
    let mut peers = Vec::new();
    let answers = ask_each(all, Sentinel::peers);
    for (sentinel, answer) in all.iter_mut().zip(answers) {
        if let Ok((id, known)) = answer {
            sentinel.id = id;
            peers.extend(known);
        }
    }
    peers.into_iter().for_each(|peer| add(all, peer));
}

fn add(all: &mut Vec<Sentinel>, new: Sentinel) {
    let has_room = all.len() < MAX_SENTINELS;
    match all.iter_mut().find(|known| known.is(&new)) {
        Some(known) => known.is_heard |= new.is_heard,
        None => all.extend(has_room.then_some(new)),
    }
}

/// Checks that a Sentinel with the login of `master` could fail over. The commands are only queued,
/// in a transaction that is never executed.
///
/// # Errors
/// The user may not run one of them.
pub(super) fn check_login(master: &ServerAddress) -> Result<(), String> {
    const COMMANDS: [&[&str]; 8] = [
        // Without a transaction, it fails in any case.
        &["EXEC"],
        &["MULTI"],
        &["PING"],
        &["SLAVEOF", "?", "?"],
        &["CLIENT", "KILL", "?"],
        &["PUBLISH", HELLO_CHANNEL, ""],
        &["CONFIG", "REWRITE"],
        &["SUBSCRIBE", HELLO_CHANNEL],
    ];
    let mut server = Server::open(master.clone())?;
    for words in COMMANDS {
        if typed::<String>(server.ask(words)?).is_err_and(|problem| problem.contains("NOPERM")) {
            return Err(format!(
                "the Sentinels get the login of the URL, and could not fail over with it, because it may not run \
                 {}. Name a user who also has +multi +exec +ping +slaveof +client|kill +config|rewrite +publish \
                 +subscribe &{HELLO_CHANNEL}",
                words[0]
            ));
        }
    }
    Ok(())
}

/// How many Sentinels are connected to a server.
///
/// # Errors
/// The server has subscribers, and the user may not ask for their channels.
pub(super) fn count_subscribers(server: &mut Server) -> Result<usize, String> {
    if Info::ask_if_allowed(&mut server.redis)?.number("pubsub_channels") == Some(0) {
        return Ok(0);
    }
    server.get::<(String, usize)>(&["PUBSUB", "NUMSUB", HELLO_CHANNEL]).map(|(_, count)| count)
}

/// Counts as [`count_subscribers`] does, but returns 0 only if no Sentinel reconnects.
pub(super) fn await_subscribers(server: &mut Server) -> Result<usize, String> {
    let deadline = time::now() + RECONNECT_TIME;
    loop {
        match count_subscribers(server)? {
            0 if time::now() < deadline => time::sleep(RECONNECT_TIME / 20),
            count => return Ok(count),
        }
    }
}

/// Adds the Sentinels that send hello messages to a master, until `expected` of them are heard, and
/// those that they know.
pub(super) fn listen(
    master: &ServerAddress,
    flags: &SentinelFlags,
    expected: usize,
    all: &mut Vec<Sentinel>,
) -> Result<(), String> {
    let mut server = Server::open(master.clone())?;
    server.get::<(String, String, u64)>(&["SUBSCRIBE", HELLO_CHANNEL])?;
    let hear = || {
        while all.iter().filter(|sentinel| sentinel.is_heard).count() < expected
            && let Ok((_, _, hello)) = server.redis.reply().and_then(typed::<(String, String, String)>)
        {
            if let [host, port, id, _epoch, name, ..] = hello.split(',').collect::<Vec<_>>()[..]
                && let Ok(port) = port.parse()
            {
                // Any client may publish such a message, so the host gets no login of the master.
                let address = flags.log_in(master.neighbour(Some(host.to_owned()), port).without_login());
                add(all, Sentinel { id: id.to_owned(), is_heard: true, ..Sentinel::new(address, name) });
            }
        }
    };
    // The caller compares what was heard with the subscribers.
    let _ = with_deadline(time::now() + HELLO_TIME, hear);
    // The master may see a closed connection only after the caller has counted again.
    let _ = in_time(master, || {
        let mut reply = server.ask(&["UNSUBSCRIBE"])?;
        while typed::<(String, String, String)>(reply).is_ok_and(|(kind, ..)| kind == "message") {
            reply = server.redis.reply()?;
        }
        Ok(())
    });
    add_peers(all);
    Ok(())
}
