//! `Origin`: what the URL stands for, and where its masters are now.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{Scope, time};
use kv_protocol::slots::Slots;

use super::sentinels::{self, Sentinel, SentinelFlags, View};
use super::server::Server;
use super::{Fault, Import, beside_fibers, large_stack};
use crate::redis::{OpenError, ServerAddress};
use crate::servers::{Info, Layout};

/// How often each Sentinel is asked for the master.
pub(super) const WATCH_PERIOD: Duration = Duration::from_millis(20);

/// Pause after a Sentinel has not answered, and between two questions for new Sentinels.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Origin {
    url: ServerAddress,
    kind: Kind,
    pub(super) psync_command: String,
}

enum Kind {
    Server,
    Watched(Watched),
    /// With the nodes that it has named last.
    Cluster(Spin<Vec<ServerAddress>>),
}

/// A master under Sentinel.
struct Watched {
    /// The Sentinels that were known at the start.
    sentinels: Vec<Sentinel>,
    /// The last answer of each of them, and then of each that has joined them since.
    answers: Spin<Vec<Answer>>,
    /// If the URL is that of the master: the address that the Sentinels have for it.
    alias: Option<(String, u16)>,
}

struct Answer {
    asked: Instant,
    view: Result<View, String>,
}

impl Origin {
    pub(super) fn find(Import { address, is_one_node, live, .. }: &Import) -> Result<Origin, String> {
        if address.database.is_some_and(|database| database != 0) {
            return Err("a replica gets all databases: name none in the URL".to_owned());
        }
        let (mut server, info) = open_url(address, &live.sentinels)?;
        let kind = if info.is_sentinel() {
            let names = sentinels::master_names(&mut server)?;
            let name = match (&live.master, &names[..]) {
                (Some(name), _) if names.contains(name) => name,
                (None, [only]) => only,
                (_, []) => {
                    return Err(format!("the Sentinel {address} watches no master: name the master's URL"));
                }
                _ => {
                    return Err(format!(
                        "the Sentinel watches the masters {names:?}: name one with --master"
                    ));
                }
            };
            let mut all = vec![Sentinel::new(live.sentinels.log_in(address.clone()), name)];
            sentinels::add_peers(&mut all);
            Kind::Watched(Watched::new(all))
        } else if info.is_shard() && !is_one_node {
            Kind::Cluster(Spin::default())
        } else if live.follow && info.field("role") == Some("master") {
            Watched::of_master(&mut server, &info, &live.sentinels).map_or(Kind::Server, Kind::Watched)
        } else {
            Kind::Server
        };
        Ok(Origin { url: address.clone(), kind, psync_command: live.psync_command.clone() })
    }

    pub(super) fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster(_))
    }

    /// Returns the Sentinels that the URL has led to.
    pub(super) fn sentinels(&self) -> &[Sentinel] {
        if let Kind::Watched(watched) = &self.kind { &watched.sentinels } else { &[] }
    }

    /// Keeps asking the Sentinels.
    pub(super) fn begin_watching<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let Kind::Watched(watched) = &self.kind else { return };
        drop(scope.spawn_with(large_stack(), || beside_fibers(|scope| watched.watch_all(scope))));
    }

    /// The master that the Sentinels name in place of `master`.
    pub(super) fn successor_of(&self, master: &ServerAddress) -> Option<ServerAddress> {
        let Kind::Watched(watched) = &self.kind else { return None };
        watched.master(&self.url).ok().filter(|named| named != master)
    }

    /// Whether `master` is being replaced, so that what it has sent so far may be lost with it.
    /// Waits for a new answer of each Sentinel that answers.
    pub(super) fn is_replacing(&self, master: &ServerAddress) -> bool {
        let Kind::Watched(watched) = &self.kind else { return false };
        let is_choosing = |view: &View| view.is_failing_over() && !view.has_promoted();
        let began = Instant::now();
        while watched.answers.lock(|all| all.iter().any(|it| it.view.is_ok() && it.asked < began)) {
            time::sleep(WATCH_PERIOD / 10);
        }
        watched.answers.lock(|all| all.iter().flat_map(|it| &it.view).any(is_choosing))
            || self.successor_of(master).is_some()
    }

    /// Each master, in a Redis Cluster with its slots.
    pub(super) fn masters(&self) -> Result<Vec<(Option<Slots>, ServerAddress)>, String> {
        match &self.kind {
            Kind::Server => Ok(vec![(None, self.url.clone())]),
            Kind::Watched(watched) => match watched.master(&self.url) {
                Err(_) if watched.alias.is_some() => Ok(vec![(None, self.url.clone())]),
                master => Ok(vec![(None, master?)]),
            },
            Kind::Cluster(nodes) => {
                let layout = self.layout(nodes)?;
                Ok(layout
                    .masters()
                    .into_iter()
                    .map(|master| (Some(layout.slots_of(&master)), master))
                    .collect())
            }
        }
    }

    /// The master of a link.
    pub(super) fn master_of(&self, slots: Option<&Slots>) -> Result<ServerAddress, Fault> {
        let master = self.masters().map_err(Fault::Lost)?.into_iter().find(|(own, _)| own.as_ref() == slots);
        let changed =
            || Fault::Final("the source has other masters or slots than the one that was copied".to_owned());
        master.map(|(_, master)| master).ok_or_else(changed)
    }

    /// The addresses of the masters.
    pub(super) fn addresses(&self) -> Result<Vec<ServerAddress>, String> {
        Ok(self.masters()?.into_iter().map(|(_, address)| address).collect())
    }

    /// The replicas of a Redis Cluster.
    pub(super) fn replicas(&self) -> Result<Vec<ServerAddress>, String> {
        if let Kind::Cluster(nodes) = &self.kind {
            Ok(self.layout(nodes)?.replicas())
        } else {
            Ok(Vec::new())
        }
    }

    /// Returns the first answer, or the error of the node of the URL.
    fn layout(&self, nodes: &Spin<Vec<ServerAddress>>) -> Result<Layout, String> {
        let ask = |node: &ServerAddress| match Layout::ask(node)? {
            Some(layout) if layout.is_complete() => Ok(layout),
            Some(_) => Err(format!("{node} knows no master for some slots")),
            None => {
                Err(format!("{node} does not name the masters of its cluster: the user needs +cluster|slots"))
            }
        };
        let others = nodes.lock(|all| all.clone());
        let layout = ask(&self.url)
            .or_else(|problem| others.iter().find_map(|other| ask(other).ok()).ok_or(problem))?;
        nodes.lock(|all| *all = [layout.masters(), layout.replicas()].concat());
        Ok(layout)
    }
}

/// Connects to the server of the URL. A Sentinel may have a login of its own.
fn open_url(url: &ServerAddress, flags: &SentinelFlags) -> Result<(Server, Info), String> {
    let open = |address: &ServerAddress| {
        let mut server = sentinels::open(address)?;
        let reply = server.ask(&["INFO"]).map_err(OpenError::Unreachable)?;
        Ok((server, Info::if_allowed(reply).map_err(OpenError::Refused)?))
    };
    let own = flags.log_in(url.clone());
    match open(url) {
        Ok((server, info)) if own == *url || !info.is_sentinel() => Ok((server, info)),
        Err(OpenError::Refused(problem)) if own == *url => Err(format!(
            "{}. A Sentinel with a login of its own needs --sentinel-login",
            problem.trim_end_matches('.')
        )),
        Err(error) if own == *url => Err(error.into()),
        Err(error) => Ok(open(&own).ok().filter(|(_, info)| info.is_sentinel()).ok_or(error)?),
        Ok(_) => Ok(open(&own)?),
    }
}

impl Answer {
    fn of(sentinel: &Sentinel) -> Answer {
        Answer { asked: Instant::now(), view: sentinel.view() }
    }
}

impl Watched {
    fn new(sentinels: Vec<Sentinel>) -> Watched {
        let answers = Spin::new(sentinels::ask_each(&sentinels, Answer::of));
        Watched { sentinels, answers, alias: None }
    }

    /// Finds the Sentinels of a master by their hello messages.
    fn of_master(master: &mut Server, info: &Info, flags: &SentinelFlags) -> Option<Watched> {
        // A user that may not ask follows the server alone. The take-over insists on an answer.
        let count = sentinels::count_subscribers(master).ok().filter(|count| *count > 0)?;
        let address = &master.address;
        let mut all = Vec::new();
        let heard = sentinels::listen(address, flags, count, &mut all);
        let mut watched = Watched::new(all);
        let views = watched.answers.lock(|all| Vec::from_iter(all.iter().map(|it| it.view.clone())));
        watched.alias = views.iter().flatten().find(|it| it.names(address, info)).map(|it| it.master.clone());
        if watched.alias.is_none() {
            let problem = heard.err().or_else(|| views.into_iter().find_map(Result::err));
            let problem = problem.unwrap_or_else(|| "none names it as the master".to_owned());
            warning!("Sentinels watch {address}, but kvctl cannot follow their failover: {problem}");
            return None;
        }
        Some(watched)
    }

    /// The master of the newest configuration.
    fn master(&self, url: &ServerAddress) -> Result<ServerAddress, String> {
        let named = self.answers.lock(|all| {
            let newest = all.iter().flat_map(|it| &it.view).max_by_key(|view| view.recency());
            newest.map_or_else(|| all[0].view.clone().map(|view| view.master), |view| Ok(view.master.clone()))
        })?;
        Ok(if self.alias.as_ref() == Some(&named) {
            url.clone()
        } else {
            url.neighbour(Some(named.0), named.1)
        })
    }

    /// Watches each Sentinel on a fiber of its own, also those that the others get to know later.
    fn watch_all<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        let mut all = self.sentinels.clone();
        let mut watched = 0;
        loop {
            for (index, sentinel) in all.iter().cloned().enumerate().skip(watched) {
                drop(scope.spawn_with(large_stack(), move || self.watch(index, &sentinel)));
            }
            watched = all.len();
            time::sleep(RETRY_PAUSE);
            sentinels::add_peers(&mut all);
            let answers = sentinels::ask_each(&all[watched..], Answer::of);
            self.answers.lock(|known| known.extend(answers));
            all[watched..].iter().for_each(|new| say!("kvctl: the Sentinel {} has joined", new.address));
        }
    }

    fn watch(&self, index: usize, sentinel: &Sentinel) {
        let address = &sentinel.address;
        let mut connection = None;
        loop {
            let asked = Instant::now();
            let view = sentinels::in_time(address, || {
                let mut server = connection.take().map_or_else(|| sentinels::open(address), Ok)?;
                let view = sentinel.view_at(&mut server)?;
                connection = Some(server);
                Ok(view)
            });
            let pause = if view.is_ok() { WATCH_PERIOD } else { RETRY_PAUSE };
            self.answers.lock(|all| all[index] = Answer { asked, view });
            time::sleep(pause);
        }
    }
}
