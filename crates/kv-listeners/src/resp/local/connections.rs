//! `CLIENT LIST`, `KILL` and `UNBLOCK`: commands about the connections of all nodes.
//!
//! The node of the client answers for its own connections, and sends the words of the command to
//! the [other nodes](crate::resp::other_nodes). The cluster port asks no other node, because its
//! clients send these commands to each node, as in Redis Cluster.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::time;
use kv_node::shards::{Port, word};
use kv_protocol::wire::proto::ClientsResponse;

use super::cluster::NO_SLOT_MAP;
use super::{Context, integer};
use crate::listener::Connection;
use crate::resp::client::{Client, Shown};
use crate::resp::client_ids;
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::other_nodes::{OtherNode, Silence};
use crate::resp::push::blocked::End;
use crate::resp::push::redirects::Receiver;
use crate::resp::state::ServerState;

const SYNTAX: &str = "ERR syntax error";

/// One of the three commands.
struct Question {
    action: Action,
    filter: Filter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    List,
    Kill,
    Unblock(End),
}

/// Which connections are meant.
#[derive(Default)]
struct Filter {
    ids: Option<BTreeSet<u64>>,
    address: Option<String>,
    local_address: Option<String>,
    user: Option<Bytes>,
    least_age: Option<Duration>,
    kind: Option<Kind>,
    skips_caller: bool,
}

/// The types of connections that Redis has. The members come in by another way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Normal,
    Subscriber,
    Replica,
    /// No connection has it.
    Master,
}

/// What the nodes have answered together.
#[derive(Default)]
struct Answers {
    all: ClientsResponse,
    /// The last node that has had such a connection, unless that is this node.
    found_at: Option<OtherNode>,
    silent: Vec<(OtherNode, Silence)>,
}

pub(super) fn execute(context: &mut Context<'_>, words: Arguments<'_>) {
    if words.len() > 4 && words.get(1).eq_ignore_ascii_case(b"unblock") {
        return context.fail(kv_store::redis::too_many_arguments(&words));
    }
    let words: Vec<Bytes> = words.tail(1).map(Bytes::copy_from_slice).collect();
    if let Err(line) = reply(context, &words) {
        context.reply_error(&line);
    }
}

/// Answers another node for the connections of this one.
///
/// # Errors
/// The words are none of the three commands.
pub(in crate::resp) fn answer_node(server: &ServerState, words: &[Bytes]) -> Result<ClientsResponse, String> {
    Ok(Question::parse(words)?.answer(server, None))
}

/// Looks for the connection with an ID.
///
/// # Errors
/// A node that may have it does not answer.
pub(super) fn find(context: &Context<'_>, id: u64) -> Result<Option<Receiver>, ErrorLine> {
    let words = ["list".into(), "id".into(), word(id)];
    let answers = Question::parse(&words)?.ask(context, &words)?;
    match (answers.all.count, answers.silent.first()) {
        (0, Some((node, silence))) => Err(node.error(*silence).into()),
        (0, None) => Ok(None),
        _ => Ok(Some(Receiver { id, node: answers.found_at })),
    }
}

/// One line of `CLIENT LIST`, with the fields of Redis 7.4. What the server does not keep a count
/// of is 0.
pub(super) fn describe(connection: &Connection<Client>) -> String {
    let Shown {
        name,
        library,
        library_version,
        command,
        resp3,
        database,
        is_monitor,
        is_replica,
        queued,
        watched,
        redirect,
        has_broadcasts,
    } = connection.data.shown.lock(|shown| shown.clone());
    let command = if command.is_empty() { "NULL" } else { command };
    let [channels, patterns, shards] =
        connection.data.change_subscriptions(|all| all.each_ref().map(BTreeSet::len));
    let redirect = redirect.unwrap_or(-1);
    let watched = watched.upgrade().map_or(0, |count| *count);
    let flags = [
        (is_monitor, 'O'),
        (is_replica, 'S'),
        (connection.data.is_subscriber(), 'P'),
        (queued.is_some(), 'x'),
        (!connection.data.awaited_keys().is_empty(), 'b'),
        (redirect >= 0, 't'),
        (has_broadcasts, 'B'),
    ];
    let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    let flags = if flags.is_empty() { "N" } else { &flags };
    let mut line = String::new();
    writeln!(
        line,
        "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={flags} db={database} sub={channels} psub={patterns} ssub={shards} multi={} watch={watched} qbuf={} \
         qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={command} \
         user={} redir={redirect} resp={} lib-name={} lib-ver={}",
        connection.id,
        connection.peer,
        connection.local,
        String::from_utf8_lossy(&name),
        fiber_runtime::time::now().saturating_duration_since(connection.opened).as_secs(),
        connection.idle_for().as_secs(),
        queued.map_or(-1, |queued| queued as i64),
        connection.data.input_bytes.load(Ordering::Relaxed),
        connection.data.login().map_or_else(
            || "default".to_owned(),
            |login| String::from_utf8_lossy(&login.name).into_owned()
        ),
        if resp3 { 3 } else { 2 },
        String::from_utf8_lossy(&library),
        String::from_utf8_lossy(&library_version),
    )
    .expect("writing to a String does not fail");
    line
}

fn reply(context: &mut Context<'_>, words: &[Bytes]) -> Result<(), ErrorLine> {
    let question = Question::parse(words)?;
    let Question { action, filter } = &question;
    if let Some(user) = filter.user.as_ref().filter(|user| context.server.access.users().user(user).is_none())
    {
        return Err(format!("ERR No such user '{}'", text(user)).into());
    }
    let kills_caller = *action == Action::Kill && !filter.skips_caller && filter.fits(context.connection);
    let Answers { all, silent, .. } = question.ask(context, words)?;
    // Its reply comes first.
    context.session.quit |= kills_caller;
    let count = all.count + u64::from(kills_caller);
    let is_complete = filter.most().is_some_and(|most| count >= most);
    // While a node is down or older, a list without it is of more use than none.
    let is_overview = *action == Action::List && filter.ids.is_none();
    let matters = |silence| !is_complete && (!is_overview || silence == Silence::Unreachable);
    match (action, silent.iter().find(|(_, silence)| matters(*silence))) {
        (Action::Kill, Some((node, silence))) => {
            return Err(
                format!("{}. Connections closed at the other nodes: {count}", node.error(*silence)).into()
            );
        }
        (_, Some((node, silence))) => return Err(node.error(*silence).into()),
        (Action::List, None) => context.out.verbatim(&all.lines, context.session.version),
        (Action::Kill, None) if words.len() == 2 && count == 0 => return Err("ERR No such client".into()),
        (Action::Kill, None) if words.len() == 2 => context.out.ok(),
        (Action::Kill | Action::Unblock(_), None) => context.out.count(count),
    }
    Ok(())
}

impl Question {
    /// Reads the words after `CLIENT`.
    fn parse(words: &[Bytes]) -> Result<Question, String> {
        let (name, arguments) = words.split_first().ok_or(SYNTAX)?;
        let (action, filter) = match (&name.to_ascii_lowercase()[..], arguments) {
            (b"list", _) => (Action::List, Filter::of_list(arguments)?),
            (b"kill", [address]) => {
                (Action::Kill, Filter { address: Some(text(address)), ..Filter::default() })
            }
            (b"kill", [_, ..]) => (Action::Kill, Filter::of_kill(arguments)?),
            (b"unblock", [id, reason @ ..]) => {
                let end = match reason.first().map(|reason| reason.to_ascii_lowercase()).as_deref() {
                    None | Some(b"timeout") => End::Timeout,
                    Some(b"error") => End::Error,
                    _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
                };
                (
                    Action::Unblock(end),
                    Filter { ids: Some([integer(id)? as u64].into()), ..Filter::default() },
                )
            }
            _ => return Err(SYNTAX.into()),
        };
        Ok(Question { action, filter })
    }

    /// Has this node answer, and the other nodes that may have such connections.
    fn ask(&self, context: &Context<'_>, words: &[Bytes]) -> Result<Answers, ErrorLine> {
        let server = context.server;
        let is_local = server.port_of(context.connection.local.port()) == Port::Cluster;
        let foreign: Vec<u64> =
            self.filter.ids.iter().flatten().copied().filter(|id| server.is_foreign(*id)).collect();
        if let Some(id) = foreign.first().filter(|_| is_local) {
            return Err(format!("ERR client ID {id} is from another node, or from before a restart").into());
        }
        let asks_others = !is_local && (self.filter.ids.is_none() || !foreign.is_empty());
        if asks_others && server.node.lacks_slot_map() {
            return Err(NO_SLOT_MAP);
        }
        let mut answers =
            Answers { all: self.answer(server, Some(context.connection.id)), ..Answers::default() };
        let is_complete = self.filter.most().is_some_and(|most| answers.all.count >= most);
        if !asks_others || is_complete {
            return Ok(answers);
        }
        let nodes: BTreeSet<u64> = foreign.into_iter().filter_map(client_ids::node).collect();
        let deadline = time::now() + server.timeouts.request();
        for (node, answer) in
            server.other_nodes.ask_all(|id| nodes.is_empty() || nodes.contains(&id), words, deadline)
        {
            match answer {
                Ok(ClientsResponse { count: 0, .. }) => {}
                Ok(ClientsResponse { count, lines }) => {
                    answers.all.count += count;
                    answers.all.lines.push_str(&lines);
                    answers.found_at = Some(node);
                }
                Err(silence) => answers.silent.push((node, silence)),
            }
        }
        Ok(answers)
    }

    /// Executes it for the connections of this node. `KILL` leaves the `caller` alone.
    fn answer(&self, server: &ServerState, caller: Option<u64>) -> ClientsResponse {
        let mut response = ClientsResponse::default();
        for connection in server.listener.list().iter().filter(|it| !it.has_left() && self.filter.fits(it)) {
            let counts = match self.action {
                Action::List => {
                    response.lines.push_str(&describe(connection));
                    true
                }
                Action::Kill if Some(connection.id) == caller => false,
                Action::Kill => {
                    connection.kill();
                    true
                }
                Action::Unblock(end) => server.blocked.unblock(connection.id, end),
            };
            response.count += u64::from(counts);
        }
        response
    }
}

impl Filter {
    /// `[TYPE type | ID id ...]`
    fn of_list(words: &[Bytes]) -> Result<Filter, String> {
        let mut filter = Filter::default();
        match words {
            [] => {}
            [option, kind] if option.eq_ignore_ascii_case(b"type") => filter.kind = Some(Kind::parse(kind)?),
            [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
                let ids: Result<_, _> = ids.iter().map(|id| integer(id).map(|id| id as u64)).collect();
                filter.ids = Some(ids.map_err(|_| "ERR Invalid client ID")?);
            }
            _ => return Err(SYNTAX.into()),
        }
        Ok(filter)
    }

    /// `[ID id] [TYPE type] [USER user] [ADDR ip:port] [LADDR ip:port] [MAXAGE seconds] [SKIPME yes
    /// | no]`
    fn of_kill(words: &[Bytes]) -> Result<Filter, String> {
        let mut filter = Filter { skips_caller: true, ..Filter::default() };
        for pair in words.chunks(2) {
            let [option, value] = pair else { return Err(SYNTAX.into()) };
            match &option.to_ascii_lowercase()[..] {
                b"id" => {
                    let id = integer(value).ok().filter(|id| *id > 0);
                    filter.ids = Some([id.ok_or("ERR client-id should be greater than 0")? as u64].into());
                }
                b"maxage" => match integer(value) {
                    Ok(seconds @ 1..) => filter.least_age = Some(Duration::from_secs(seconds as u64)),
                    Ok(_) => return Err("ERR maxage should be greater than 0".into()),
                    Err(_) => return Err("ERR maxage is not an integer or out of range".into()),
                },
                b"type" => filter.kind = Some(Kind::parse(value)?),
                b"user" => filter.user = Some(value.clone()),
                b"addr" => filter.address = Some(text(value)),
                b"laddr" => filter.local_address = Some(text(value)),
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.skips_caller = true,
                b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.skips_caller = false,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(filter)
    }

    /// How many connections can fit at most, if that is known.
    fn most(&self) -> Option<u64> {
        match &self.ids {
            _ if self.kind == Some(Kind::Master) => Some(0),
            Some(ids) => Some(ids.len() as u64),
            None => self.address.as_ref().map(|_| 1),
        }
    }

    fn fits(&self, connection: &Connection<Client>) -> bool {
        let is_of = |user: &Bytes| connection.data.login().is_some_and(|login| login.name == *user);
        self.kind.is_none_or(|kind| kind == Kind::of(&connection.data))
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&connection.id))
            && self.user.as_ref().is_none_or(is_of)
            && self
                .least_age
                .is_none_or(|age| time::now().saturating_duration_since(connection.opened) >= age)
            && self.address.as_ref().is_none_or(|address| *address == connection.peer.to_string())
            && self.local_address.as_ref().is_none_or(|address| *address == connection.local.to_string())
    }
}

impl Kind {
    fn parse(word: &[u8]) -> Result<Kind, String> {
        match &word.to_ascii_lowercase()[..] {
            b"normal" => Ok(Kind::Normal),
            b"pubsub" => Ok(Kind::Subscriber),
            b"replica" | b"slave" => Ok(Kind::Replica),
            b"master" => Ok(Kind::Master),
            _ => Err(format!("ERR Unknown client type '{}'", text(word))),
        }
    }

    fn of(client: &Client) -> Kind {
        if client.shown.lock(|shown| shown.is_replica) {
            Kind::Replica
        } else if client.is_subscriber() {
            Kind::Subscriber
        } else {
            Kind::Normal
        }
    }
}

fn text(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}
