//! The commands about a connection.

use super::local::{Client, Local};
use super::spec::*;
use super::{Reply, Result, Words, wrong_arguments};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const LOGIN: u32 = NOSCRIPT | ALWAYS | FAST | NO_AUTH | ALLOW_BUSY;
    const OWN: u32 = NOSCRIPT | ALWAYS;
    let client = |line, variant| local(line, Local::Client(variant)).flags(OWN);
    family("connection", "connection", [
        plain("ping [message]", ping).flags(FAST).doc("Returns PONG, or its argument."),
        plain("echo message", ping).flags(ALWAYS | FAST).doc("Returns its argument."),
        local("hello [protover [AUTH username password] [SETNAME clientname]]", Local::Hello).flags(LOGIN)
            .doc("Chooses the version of the protocol, and describes the server."),
        local("auth [username] password", Local::Auth).flags(LOGIN).doc("Logs in as a user.")
            .differs("The password of the user `default` is a key of the configuration file until `ACL SETUSER` gives it another one."),
        local("quit", Local::Quit).arity(-1).flags(LOGIN | NOT_QUEUED).doc("Closes the connection after the reply."),
        local("reset", Local::Reset).flags(LOGIN | NOT_QUEUED).doc("Resets the connection to its initial state."),
        local("select index", Local::Select).flags(ALWAYS | FAST).doc("Chooses a database, 0 to 15."),
        // A web page can make a browser send these, with commands in the body.
        local("post [arg...]", Local::Http).flags(LOGIN | NOT_QUEUED | UNLISTED),
        local("host: [arg...]", Local::Http).flags(LOGIN | NOT_QUEUED | UNLISTED),

        container("client").doc("Names, shows and lists connections."),
        client("client|id", Client::Id).doc("Returns the ID of the connection."),
        client("client|info", Client::Info).doc("Describes the connection."),
        client("client|getname", Client::GetName).doc("Returns the name of the connection."),
        client("client|setname name", Client::SetName).doc("Names the connection."),
        client("client|setinfo (LIB-NAME name|LIB-VER version)", Client::SetInfo)
            .doc("Notes the library of the client.").differs("As in Redis 7.2."),
        client("client|list [TYPE type|ID id...]", Client::List).flags(ADMIN).doc("Describes the connections of all nodes."),
        client("client|kill (address|(filter value)...)", Client::Kill).flags(ADMIN).doc("Closes connections at all nodes."),
        client("client|read-mode (DEFAULT|QUORUM|LEASE)", Client::ReadMode).doc("Chooses how reads confirm the leader.")
            .differs("Not in Redis: see [Lease reads](../develop/reads.md#lease-reads)."),
        client("client|reply (ON|OFF|SKIP)", Client::Reply).not_in_multi("ERR CLIENT REPLY is not allowed in transactions")
            .doc("Turns replies on or off.").differs("Refused in transactions."),
        client("client|tracking (ON|OFF) [REDIRECT client-id] [PREFIX prefix...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]", Client::Tracking)
            .doc("Turns invalidations for client-side caching on or off. Writes at any node cause them.")
            .differs("After a script, a change of a key that the connection has not read by name empties the whole cache."),
        client("client|caching (YES|NO)", Client::Caching).doc("Says whether the keys of the next command are tracked."),
        client("client|getredir", Client::GetRedir).doc("Returns the connection that gets the invalidations."),
        client("client|trackinginfo", Client::TrackingInfo).doc("Describes the tracking of the connection."),
        client("client|unblock id [TIMEOUT|ERROR]", Client::Unblock).flags(ADMIN).doc("Unblocks a blocked client of any node."),
        client("client|pause timeout [WRITE|ALL]", Client::Pause).flags(ADMIN).doc("Pauses the commands of clients at all nodes.")
            .differs("Keys expire meanwhile: see [CLIENT PAUSE](../reference/connections.md#client-pause)."),
        client("client|unpause", Client::Unpause).flags(ADMIN).doc("Ends CLIENT PAUSE."),
        client("client|no-evict (ON|OFF)", Client::NoEvict).flags(ADMIN).doc("Lets the memory budget disconnect this client only after all others."),
        client("client|no-touch (ON|OFF)", Client::NoTouch).doc("Keeps the reads of this client from counting for eviction.")
            .differs("`ON` is refused with an LRU or LFU policy. Other policies count no reads."),
    ])
}

fn ping(words: Words<'_>) -> Result {
    match words.tail(1) {
        [] => Ok(Reply::Status("PONG".into())),
        [message] => Ok(Reply::text(message)),
        _ => Err(wrong_arguments("ping")),
    }
}
