//! `kvctl member` and `kvctl transfer`: each step is checked against the present members.

use std::time::{Duration, Instant};

use kv_client::Clerk;
use kv_protocol::wire::WITNESS;
use kv_protocol::wire::proto::{ChangeMemberRequest, MemberChange, MemberEntry};
use kv_transfer::{note, say, warning};

use crate::arguments::MemberCommand;
use crate::endpoints::Endpoint;
use crate::survey::Survey;
use crate::{CtlError, FAILED, OK, Session};

/// Pause between two looks at the members.
const PAUSE: Duration = Duration::from_millis(50);

/// Executes `kvctl member`, and returns its exit status.
pub(crate) fn run(session: &Session, action: &MemberCommand) -> Result<u8, CtlError> {
    let Session { clerk, output, .. } = session;
    let end = Instant::now() + session.timeout;
    let named = |id: u64| MemberEntry { id, ..MemberEntry::default() };
    let voter = |id: u64, rpc: &String, resp: &Option<String>, http: &Option<String>| {
        let resp = resp.clone().unwrap_or_default();
        let http = http.clone().unwrap_or_default();
        MemberEntry { rpc: rpc.clone(), resp, http, votes: true, ..named(id) }
    };
    let (change, entry, force) = match action {
        MemberCommand::List => return list(session, end),
        MemberCommand::Add { node, rpc, resp, http, learner, witness, force } => {
            let resp = &resp.clone().or_else(|| witness.then(|| WITNESS.to_owned()));
            let is_to_vote = |member: &MemberEntry| member.id == *node && (member.votes || member.joins);
            if *learner && current_members(session).is_some_and(|members| members.iter().any(is_to_vote)) {
                let message = format!(
                    "node {node} votes, or will when it has caught up. To make it a learner: kvctl member demote {node}"
                );
                output.error("is_member", &message);
                return Ok(FAILED);
            }
            (MemberChange::Add, MemberEntry { votes: !learner, ..voter(*node, rpc, resp, http) }, *force)
        }
        MemberCommand::Replace { old, node, rpc, .. } if old == node => {
            return Err(CtlError::Usage(format!(
                "node {node} cannot replace itself. To give it a new address: kvctl member add {node} {rpc}"
            )));
        }
        MemberCommand::Replace { old, node, rpc, resp, http, force } => {
            let members = clerk.run(Clerk::members)?;
            if !is_member(session, &members, *old) {
                output.error("no_member", &format!("node {old} is no member, so nothing can take its place"));
                return Ok(FAILED);
            }
            // At the same address it is what an interrupted replacement has left.
            if let Some(other) = members.iter().find(|member| member.id == *node && member.rpc != *rpc) {
                let message = format!("node {node} is a member already, at {}. Choose a new id", other.rpc);
                output.error("is_member", &message);
                return Ok(FAILED);
            }
            if members.iter().any(|member| member.id == *node && member.votes) {
                note!("node {node} is a voter already, so this only removes node {old}");
            }
            let is_witness = members.iter().any(|member| member.id == *old && member.is_witness());
            let resp = &resp.clone().or_else(|| is_witness.then(|| WITNESS.to_owned()));
            if !change_member(session, MemberChange::Add, voter(*node, rpc, resp, http), *force, end)? {
                return Ok(FAILED);
            }
            (MemberChange::Remove, named(*old), false)
        }
        MemberCommand::Remove { node, force } => {
            // The leader accepts the removal of any node, because a request may arrive twice.
            if !is_member(session, &clerk.run(Clerk::members)?, *node) {
                output.error("no_member", &format!("node {node} is no member of this cluster"));
                return Ok(FAILED);
            }
            (MemberChange::Remove, named(*node), *force)
        }
        MemberCommand::Priority { node, priority } => {
            let entry = MemberEntry { priority: (*priority).into(), ..named(*node) };
            (MemberChange::Prioritize, entry, false)
        }
        MemberCommand::Promote { node, force } => (MemberChange::Promote, named(*node), *force),
        MemberCommand::Demote { node, force } => (MemberChange::Demote, named(*node), *force),
    };
    let id = if let MemberCommand::Replace { node, .. } = action { *node } else { entry.id };
    if !change_member(session, change, entry, force, end)? {
        return Ok(FAILED);
    }
    output.is_done("member", id);
    Ok(OK)
}

/// Shows the members that the leader knows. If none leads until `end`, it shows those that some
/// node knows, and fails.
fn list(session: &Session, end: Instant) -> Result<u8, CtlError> {
    let known = session.clerk.run(Clerk::members)?;
    loop {
        if let Some(members) = current_members(session) {
            session.output.members(&members);
            return Ok(OK);
        } else if Instant::now() >= end {
            session.output.members(&known);
            say!("kvctl: no leader answers, so this list may be old: see `kvctl status`");
            return Ok(FAILED);
        }
        std::thread::sleep(PAUSE);
    }
}

/// Returns the members that the leader knows. Any other node may lag.
fn current_members(Session { clerk, endpoints, .. }: &Session) -> Option<Vec<MemberEntry>> {
    Survey::take(clerk, endpoints).leader()?.members(clerk)
}

/// Executes `kvctl transfer`; without a node, `kvctl transfer --away`.
pub(crate) fn transfer(session: &Session, to: Option<u64>) -> Result<u8, CtlError> {
    let Some(to) = to.map_or_else(|| transferee(session), |to| Ok(Some(to)))? else { return Ok(OK) };
    session.clerk.run(move |clerk| clerk.transfer_leadership(to))?;
    session.output.is_done("leader", to);
    Ok(OK)
}

/// Returns who should lead if the node at the first address leads now: of the voters that are up,
/// one of the highest priority. `None` if that node does not lead, or is the only voter.
fn transferee(Session { clerk, endpoints, .. }: &Session) -> Result<Option<u64>, CtlError> {
    let leader = endpoints[0].status(clerk).map_err(CtlError::Start)?.status;
    if leader.leader_id != Some(leader.id) {
        return Ok(None);
    }
    let mut voters = clerk.run(Clerk::members)?;
    voters.retain(|member| member.votes && !member.is_witness() && member.id != leader.id);
    if voters.is_empty() {
        return Ok(None);
    }
    let survey = Survey::take(clerk, endpoints);
    // The leader needs a moment to notice a failure, so a node that answers here comes first.
    let rank = |voter: &&MemberEntry| {
        let match_index = survey.health.get(voter.id).map(|health| health.match_index);
        (survey.follows(voter.id, leader.id), voter.priority, match_index)
    };
    let transferee = voters.iter().filter(|voter| !survey.health.is_down(voter.id)).max_by_key(rank);
    let transferee = transferee.ok_or_else(|| CtlError::Start("no other voter is up".to_owned()))?;
    Ok(Some(transferee.id))
}

/// Whether node `id` is a member. The list `known` may come from a node that lags.
fn is_member(session: &Session, known: &[MemberEntry], id: u64) -> bool {
    known.iter().any(|member| member.id == id)
        || Survey::take(&session.clerk, &session.endpoints).members.contains(&id)
}

/// Makes one change. A node that is to vote is waited for until it does; false if that took too
/// long.
fn change_member(
    session: &Session,
    change: MemberChange,
    entry: MemberEntry,
    force: bool,
    end: Instant,
) -> Result<bool, CtlError> {
    let Session { clerk, output, .. } = session;
    let id = entry.id;
    let votes = change == MemberChange::Promote || (change == MemberChange::Add && entry.votes);
    let request =
        ChangeMemberRequest { change: change.into(), member: Some(entry.clone()), force, no_forward: false };
    clerk.run(move |clerk| clerk.change_member(&request))?;
    warn_of_typos(&entry);
    // It is a learner now, and the cluster makes it a voter.
    let has_voter = |members: Vec<MemberEntry>| members.iter().any(|member| member.id == id && member.votes);
    while votes && !(has_voter(clerk.run(Clerk::members)?) && current_members(session).is_none_or(has_voter))
    {
        if Instant::now() >= end {
            let message =
                format!("node {id} does not vote yet. It will as soon as it is up and has caught up");
            output.error("catching_up", &message);
            return Ok(false);
        }
        std::thread::sleep(PAUSE);
    }
    Ok(true)
}

/// Warns of a recorded client address that is on another host than the peer port, and accepts no
/// connection. It is not refused, because it may be that of a proxy which only clients reach.
fn warn_of_typos(MemberEntry { id, rpc, resp, http, votes, .. }: &MemberEntry) {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let learner = if *votes { "" } else { " --learner" };
    for (flag, address) in [("--resp", resp), ("--http", http)] {
        if !["", WITNESS].contains(&address.as_str())
            && host(address) != host(rpc)
            && !Endpoint::new(address.clone()).is_listening()
        {
            warning!(
                "{flag} {address} names another host than {rpc}, and accepts no connection from \
                 this machine. To correct it: kvctl member add {id} {rpc}{learner} {flag} HOST:PORT"
            );
        }
    }
}
