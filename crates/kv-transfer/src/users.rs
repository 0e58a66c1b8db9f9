//! The ACL users of a source. A load writes them before its first key, so the keys are never more
//! open than they were.
//!
//! ```text
//!   plan ──► add a guest ──► first pass ──► the source's users and the guest ──► keys ──► remove the guest
//! ```
//!
//! The new users may not admit the login with which `kvctl` has started. The *guest* is a user with
//! a random password that only this process knows. A load with the cluster secret needs none.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use clap::Args;
use fiber_rpc::tls::ClientTls;
use kv_client::{Clerk, ClerkConfig, ClerkError, Credentials};
use kv_process::runtime::date::unix_time;
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_protocol::password::Password;
use kv_protocol::secret::random_bytes;
use kv_store::acl::{DEFAULT, DefaultChannels, Directory, User, record};
use kv_store::keyspace::{RESERVED_DATABASE, USERS};
use redis::cmd;

use crate::redis::{Connection, ServerAddress, is_error, typed};
use crate::servers::Info;

/// The name of a guest begins with this.
const GUEST: &str = "kvctl-load-";

/// Most names of users in a message.
const NAMES: usize = 5;

const LEAVE_OUT: &str = "--no-users leaves the users out";

/// The flags that `import` and `restore` share.
#[derive(Args, Clone, Copy, Default)]
pub struct UserFlags {
    /// Replace the ACL users of the cluster even if it has its own. A cluster without users gets
    /// those of the source by default, before the first key
    #[arg(long)]
    pub users: bool,
    /// Leave out the ACL users of the source. The users of the cluster then decide who may read
    /// the keys
    #[arg(long, conflicts_with = "users")]
    pub no_users: bool,
}

/// How `kvctl` reaches the cluster.
#[derive(Clone, Default)]
pub struct Access {
    pub endpoints: Vec<SocketAddr>,
    pub config: ClerkConfig,
    pub tls: Option<ClientTls>,
    pub credentials: Credentials,
}

/// The users that a cluster has now.
pub(crate) struct Present {
    record: Option<Bytes>,
    users: Directory,
    has_conf_password: bool,
}

impl Present {
    pub(crate) fn read(clerk: &Clerk) -> Result<Present, String> {
        let unreadable = |error: &dyn std::fmt::Display| {
            format!("the users of the cluster cannot be read: {error}. {LEAVE_OUT}")
        };
        let words = vec!["GET".into(), Bytes::from_static(USERS)];
        let reply = run_one(clerk, Program::Single(Call { database: RESERVED_DATABASE, words }));
        let record =
            if let Reply::Bulk(record) = reply.map_err(|it| unreadable(&it))? { Some(record) } else { None };
        Ok(Present {
            users: parse(record.as_ref()).map_err(|it| unreadable(&it))?,
            has_conf_password: clerk.has_conf_password().map_err(|it| unreadable(&it))?,
            record,
        })
    }

    /// Whether the cluster has more than the initial user `default`.
    pub(crate) fn has_own(&self) -> bool {
        !differing(&self.users, &initial(), self.has_conf_password).is_empty()
    }

    /// Whether the guest of another load is there, which may have been killed.
    fn has_guests(&self) -> bool {
        record::parse(self.record.as_ref(), &Password::default())
            .is_ok_and(|all| all.users().len() > self.users.users().len())
    }

    /// Whether the cluster admits clients without a login.
    fn is_open(&self) -> Result<bool, String> {
        record::is_open(self.record.as_ref(), self.has_conf_password).map_err(|error| error.to_string())
    }

    /// Returns the users to write, or `None` if the cluster has them already.
    ///
    /// # Errors
    /// They would replace the cluster's own without `--users`, or would open a closed cluster.
    pub(crate) fn plan(&self, source: Directory, flags: UserFlags) -> Result<Option<Directory>, String> {
        let is_open = record::is_open(Some(&source.record()), self.has_conf_password);
        if is_open.map_err(|error| error.to_string())? && !self.is_open()? {
            return Err(format!(
                "the cluster has a password, and the user default of the source has none. {LEAVE_OUT}"
            ));
        }
        let differing = differing(&self.users, &source, self.has_conf_password);
        if differing.is_empty() {
            // The source may know that the configured password was replaced.
            return Ok((lacks_passwords(&self.users, &source) || self.has_guests()).then_some(source));
        } else if self.has_own() && !flags.users {
            return Err(format!(
                "the cluster has users of its own, and the source differs in {}. --users replaces them all, \
                 and {LEAVE_OUT}",
                listed(&differing)
            ));
        }
        Ok(Some(source))
    }

    /// Refuses a part of the keys of `source` if they would be more open than they were.
    pub(crate) fn check_part(&self, source: &Directory) -> Result<(), String> {
        let default = source.default_user();
        let own = self.users.default_user();
        let is_as_narrow = Profile::of(own, false) == Profile::of(default, false);
        if !self.is_open()? || is_as_narrow || (default.is_open() && default.has_all_data()) {
            return Ok(());
        }
        Err("the cluster needs no login, and the source protects its keys with users, which only a whole \
             restore brings. Set a password first, or accept that with --no-users"
            .to_owned())
    }

    /// Refuses a take-over unless the cluster has the users of `source`. A master does not send
    /// changes of its users to a replica.
    pub(crate) fn check_same(&self, source: &Directory) -> Result<(), String> {
        match &differing(&self.users, source, self.has_conf_password)[..] {
            [] => Ok(()),
            names => Err(format!(
                "the cluster and the source differ in {}. Make them equal with ACL SETUSER and ACL DELUSER, or \
                 accept that with --no-users",
                listed(names)
            )),
        }
    }
}

/// What decides who may do what as a user.
#[derive(PartialEq, Eq)]
struct Profile {
    is_on: bool,
    /// Whether any password is right, and the hashes of the others.
    passwords: Option<(bool, Vec<String>)>,
    rights: Vec<Vec<(&'static str, Vec<u8>)>>,
}

impl Profile {
    fn of(user: &User, ignores_passwords: bool) -> Profile {
        Profile {
            is_on: user.flags().contains(&"on"),
            passwords: (!ignores_passwords).then(|| (user.takes_any_password(), user.passwords().to_vec())),
            rights: user.rights().collect(),
        }
    }
}

/// Returns the names of the users that only one side has, or that differ. Beside a configured
/// password, [`record::replace`] decides the passwords of `default`, so they are no difference.
fn differing(one: &Directory, other: &Directory, has_conf_password: bool) -> Vec<Bytes> {
    let profiles = |users: &Directory| {
        let profile = |name: &Bytes, user| Profile::of(user, has_conf_password && name == DEFAULT);
        BTreeMap::from_iter(users.users().map(|(name, user)| (name.clone(), profile(name, user))))
    };
    let one = profiles(one);
    let other = profiles(other);
    let names = one.keys().chain(other.keys().filter(|name| !one.contains_key(*name)));
    names.filter(|name| one.get(*name) != other.get(*name)).cloned().collect()
}

/// Whether the `source` has other passwords for `default` than the cluster.
fn lacks_passwords(cluster: &Directory, source: &Directory) -> bool {
    let default = source.default_user();
    !default.takes_any_password() && default.passwords() != cluster.default_user().passwords()
}

fn listed(names: &[Bytes]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES).map(|name| name.escape_ascii().to_string()));
    let more = if names.len() > NAMES { " and more" } else { "" };
    format!("the {} {}{more}", if names.len() == 1 { "user" } else { "users" }, first.join(", "))
}

fn initial() -> Directory {
    record::parse(None, &Password::default()).expect("no record has no damage")
}

/// Returns the users of a record, without guests.
fn parse(record: Option<&Bytes>) -> Result<Directory, String> {
    without_guests(&record::parse(record, &Password::default()).map_err(|error| error.to_string())?)
}

fn without_guests(users: &Directory) -> Result<Directory, String> {
    let guests =
        users.users().map(|(name, _)| name.to_vec()).filter(|name| name.starts_with(GUEST.as_bytes()));
    Ok(users.remove(&Vec::from_iter(guests), unix_time())?.0)
}

/// Returns `None` in place of the initial user `default`, which every cluster has.
fn unless_initial(users: Directory) -> Option<Directory> {
    Some(users).filter(|users| !differing(users, &initial(), false).is_empty())
}

/// Returns the users in the record of a backup, if it has any.
pub(crate) fn of_backup(record: Option<&Bytes>) -> Result<Option<Directory>, String> {
    parse(record).map(unless_initial).map_err(|problem| format!("{problem}. {LEAVE_OUT}"))
}

/// Returns the users of the masters of a running source, if it has any.
///
/// # Errors
/// They cannot be read, have a rule that the cluster lacks, or differ between the masters.
pub(crate) fn of_servers(masters: &[ServerAddress]) -> Result<Option<Directory>, String> {
    let mut first = None;
    for address in masters {
        let users = of_server(&mut Connection::open(address)?, address)
            .map_err(|problem| format!("the users of {address} cannot be copied: {problem}. {LEAVE_OUT}"))?;
        let differing = differing(first.get_or_insert_with(|| users.clone()), &users, false);
        if !differing.is_empty() {
            return Err(format!(
                "{} and {address} differ in {}. {LEAVE_OUT}",
                masters[0],
                listed(&differing)
            ));
        }
    }
    Ok(first.and_then(unless_initial))
}

fn of_server(redis: &mut Connection, address: &ServerAddress) -> Result<Directory, String> {
    let version = Info::ask_if_allowed(redis)?.field("redis_version").and_then(|version| {
        let mut numbers = version.split('.').map(str::parse::<u32>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    });
    let is_before = |first| version.is_some_and(|version| version < first);
    if is_before((6, 0)) {
        // Its only login is that of `requirepass`.
        let rules =
            Vec::from_iter(address.password.iter().map(|password| format!(">{password}").into_bytes()));
        return initial().change(DEFAULT, &rules, DefaultChannels::None, unix_time());
    }
    match redis.ask(cmd("ACL").arg("LIST"))? {
        reply if is_error(&reply, "NOPERM") => Err("the user needs +acl|list".to_owned()),
        reply => of_lines(&typed::<Vec<Vec<u8>>>(reply)?, !is_before((6, 2))),
    }
}

/// Reads the reply to `ACL LIST`. A server without rules for channels allows all of them.
fn of_lines(lines: &[Vec<u8>], has_channel_rules: bool) -> Result<Directory, String> {
    let mut users = initial();
    for line in lines {
        let words = Vec::from_iter(line.split(|byte| *byte == b' '));
        let [b"user", name, rules @ ..] = &words[..] else {
            return Err("ACL LIST is answered in an unknown form".to_owned());
        };
        // Without a password of its own, `default` keeps that of the cluster's configuration.
        let keeps_password = *name == DEFAULT && rules.contains(&&b"nopass"[..]);
        let resets = if keeps_password { &["resetkeys", "resetchannels", "-@all"][..] } else { &["reset"] };
        let channels = (!has_channel_rules).then_some(&"allchannels");
        let own = rules.iter().copied().filter(|rule| !keeps_password || *rule != b"nopass");
        let rules = resets.iter().chain(channels).map(|rule| rule.as_bytes()).chain(own);
        users = users
            .change(name, &Vec::from_iter(rules.map(<[u8]>::to_vec)), DefaultChannels::None, unix_time())
            .map_err(|problem| format!("user {}: {problem}", name.escape_ascii()))?;
    }
    without_guests(&users)
}

/// Returns the users that an import of running `masters` writes.
///
/// # Errors
/// Those of [`of_servers`] and [`Present::plan`].
pub(crate) fn plan_import(
    clerk: &Clerk,
    masters: &[ServerAddress],
    flags: UserFlags,
) -> Result<Option<Directory>, String> {
    let source = if flags.no_users { None } else { of_servers(masters)? };
    source.map_or(Ok(None), |source| Present::read(clerk)?.plan(source, flags))
}

/// Removes the guest of the load that this one continues. A login that may not read the users has
/// had no guest.
pub(crate) fn remove_guests(clerk: &Clerk) {
    if Present::read(clerk).is_ok_and(|present| present.has_guests())
        && let Err(error) = change(clerk, without_guests)
    {
        warning!("a temporary user {GUEST}... may still exist: {error}. Remove it with ACL DELUSER");
    }
}

/// The users that a load writes before its first key.
pub(crate) struct Replacement(Directory);

impl Replacement {
    /// Returns the number of the users.
    pub(crate) fn count(&self) -> usize {
        self.0.users().filter(|(name, _)| !name.starts_with(GUEST.as_bytes())).count()
    }

    pub(crate) fn write(&self, clerk: &Clerk) -> Result<(), String> {
        let written = record::replace(|program| run_one(clerk, program), &self.0.record(), unix_time());
        written.map_err(|error| match error {
            Error::OutcomeUnknown { .. } => {
                format!("no key is written, and the users may be: {error}. Repeat the command")
            }
            _ => format!("nothing is written, because the users are refused: {error}"),
        })?;
        if lacks_passwords(&Present::read(clerk)?.users, &self.0) {
            note!("the user default keeps the password of the cluster, and does not get that of the source");
        }
        Ok(())
    }
}

impl Access {
    /// Runs `load` with a clerk that the `wanted` users will admit. `load` writes those users.
    pub(crate) fn lasting<T>(
        &self,
        clerk: &Clerk,
        wanted: Option<Directory>,
        is_dry: bool,
        load: impl FnOnce(&Clerk, Option<Replacement>) -> Result<T, String>,
    ) -> Result<T, String> {
        let wanted = match wanted {
            Some(wanted) if !is_dry && !self.outlasts(&wanted) => wanted,
            wanted => return load(clerk, wanted.map(Replacement)),
        };
        let random = || format!("{:x}", Bytes::copy_from_slice(&random_bytes()));
        let name = format!("{GUEST}{:.8}", random());
        let password = random();
        let rules = ["on", "~*", "&*", "+@all", &format!(">{password}")].map(Vec::from);
        let with_guest =
            |users: &Directory| users.change(name.as_bytes(), &rules, DefaultChannels::None, unix_time());
        let replacement = Replacement(with_guest(&wanted)?);
        let Access { endpoints, config, tls, .. } = self.clone();
        let guest = Clerk::with_credentials(endpoints, config, tls, Credentials::user(&name, &password))
            .map_err(|error| error.to_string())?;
        change(clerk, with_guest)
            .map_err(|error| format!("nothing is written, because the users cannot be changed: {error}"))?;
        let loaded = load(&guest, Some(replacement));
        if let Err(error) =
            change(&guest, |users| Ok(users.remove(&[name.clone().into_bytes()], unix_time())?.0))
        {
            warning!("the temporary user {name} may still exist: {error}. Remove it with ACL DELUSER");
        }
        loaded
    }

    /// Whether the login of `kvctl` is certain to work with other users.
    fn outlasts(&self, users: &Directory) -> bool {
        match &self.credentials {
            Credentials::Secret(secret) if !secret.reveal().is_empty() => true,
            Credentials::User { .. } => false,
            _ => users.default_user().is_open(),
        }
    }
}

fn change(clerk: &Clerk, edit: impl Fn(&Directory) -> Result<Directory, String>) -> Result<(), Error> {
    let edit = |users: &Directory| Ok((Some(edit(users)?), ()));
    record::change(|program| run_one(clerk, program), &Password::default(), None, edit).map(drop)
}

/// Executes a program that reads or changes the users.
pub fn run_one(clerk: &Clerk, program: Program) -> Result<Reply, Error> {
    let replies = clerk.replies(&[program]);
    let mut replies = replies.map_err(|error| match error {
        ClerkError::OutcomeUnknown { reason } => Error::OutcomeUnknown { reason },
        error => Error::Rejected { message: error.to_string() },
    })?;
    Ok(replies.pop().expect("each program has a reply"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(lines: &str) -> Directory {
        of_lines(&Vec::from_iter(lines.lines().map(Vec::from)), true).unwrap()
    }

    fn present(lines: &str) -> Present {
        Present { record: Some(users(lines).record()), users: users(lines), has_conf_password: false }
    }

    #[test]
    fn the_users_of_redis_keep_their_passwords_and_their_rights() {
        let hash = kv_store::acl::hash(b"secret");
        let all = users(&format!(
            "user default off resetchannels -@all\nuser app on #{hash} ~app:* resetchannels -@all +get (~b +set)"
        ));
        let app = all.log_in(b"app", b"secret").unwrap();
        let may = |line: &str| app.check(0, &&Vec::from_iter(line.split(' '))[..]).is_ok();
        assert!(may("get app:1") && may("set b 1") && !may("get other") && !all.default_user().is_open());
        assert!(unless_initial(users("user default on nopass sanitize-payload ~* &* +@all")).is_none());
        assert!(unless_initial(users("user default on nopass ~public:* &* +@all")).is_some());
    }

    #[test]
    fn the_own_users_of_a_cluster_are_replaced_only_by_order() {
        let source = "user app on >new ~* +@all";
        let plan = |own, replaces| {
            let flags = UserFlags { users: replaces, no_users: false };
            present(own).plan(users(source), flags).map(|it| it.is_some())
        };
        assert_eq!(plan("", false), Ok(true));
        assert_eq!(plan("user kvctl-load-1 on >left ~* +@all", false), Ok(true));
        assert_eq!(plan(source, false), Ok(false));
        assert!(plan("user app on >old ~* +@all", false).unwrap_err().contains("differs in the user app"));
        assert_eq!(plan("user app on >old ~* +@all", true), Ok(true));
        assert!(plan("user default on >own ~* +@all", true).unwrap_err().contains("has a password"));
    }

    #[test]
    fn a_repeated_load_removes_the_guest_of_a_killed_one() {
        let source = users("user app on >pw ~* +@all");
        let all = source.change(b"kvctl-load-1", &[], DefaultChannels::None, unix_time()).unwrap();
        let present = Present { record: Some(all.record()), users: source.clone(), has_conf_password: false };
        let written = present.plan(source, UserFlags::default()).unwrap().unwrap();
        assert!(written.user(b"kvctl-load-1").is_none());
    }

    #[test]
    fn a_part_of_protected_keys_does_not_go_into_an_open_cluster() {
        let closed = "user default off";
        assert!(present("").check_part(&users(closed)).is_err());
        assert!(present(closed).check_part(&users(closed)).is_ok());
        assert!(present("").check_part(&users("user app on >own")).is_ok());
    }
}
