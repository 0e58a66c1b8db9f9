//! `Origin`: what the URL stands for, and where its masters are now.

use fiber_runtime::sync::Spin;
use kv_protocol::slots::Slots;

use super::{Fault, Import};
use crate::ctl::redis::ServerAddress;
use crate::ctl::servers::{Info, Layout, listed_by_sentinel, open_sentinel};

pub(super) struct Origin {
    kind: Kind,
    /// Those that can name the masters: the one of the URL, and the others that it has named.
    servers: Spin<Vec<ServerAddress>>,
    pub(super) psync_command: String,
}

enum Kind {
    Server,
    /// With the name of the master.
    Sentinel(String),
    Cluster,
}

impl Origin {
    pub(super) fn find(Import { address, is_one_node, live, .. }: &Import) -> Result<Origin, String> {
        if address.database.is_some_and(|database| database != 0) {
            return Err("a replica gets all databases: name none in the URL".to_owned());
        }
        let info = Info::ask_if_allowed(&mut open_sentinel(address)?)?;
        let mut servers = vec![address.clone()];
        let kind = if info.is_sentinel() {
            let names =
                Vec::from_iter(listed_by_sentinel(address, &["MASTERS"])?.into_iter().map(|(name, _)| name));
            let name = match (&live.master, &names[..]) {
                (Some(name), _) if names.contains(name) => name,
                (None, [only]) => only,
                _ => {
                    return Err(format!(
                        "the Sentinel watches the masters {names:?}: name one with --master"
                    ));
                }
            };
            servers.extend(
                listed_by_sentinel(address, &["SENTINELS", name])?.into_iter().map(|(_, other)| other),
            );
            Kind::Sentinel(name.clone())
        } else if info.is_shard() && !is_one_node {
            Kind::Cluster
        } else {
            Kind::Server
        };
        Ok(Origin { kind, servers: Spin::new(servers), psync_command: live.psync_command.clone() })
    }

    pub(super) fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster)
    }

    /// The Sentinels, and their name for the master.
    pub(super) fn sentinels(&self) -> Option<(Vec<ServerAddress>, &str)> {
        if let Kind::Sentinel(name) = &self.kind {
            Some((self.servers.lock(|all| all.clone()), name))
        } else {
            None
        }
    }

    /// Each master, in a Redis Cluster with its slots.
    pub(super) fn masters(&self) -> Result<Vec<(Option<Slots>, ServerAddress)>, String> {
        match &self.kind {
            Kind::Server => Ok(vec![(None, self.servers.lock(|all| all[0].clone()))]),
            Kind::Sentinel(name) => self.ask_any(|sentinel| {
                let master =
                    listed_by_sentinel(sentinel, &["MASTERS"])?.into_iter().find(|(own, _)| own == name);
                Ok(vec![(None, master.ok_or_else(|| format!("{sentinel} does not watch {name}"))?.1)])
            }),
            Kind::Cluster => {
                let layout = self.layout()?;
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

    /// Only for a Redis Cluster.
    pub(super) fn layout(&self) -> Result<Layout, String> {
        let layout = self.ask_any(|node| match Layout::ask(node)? {
            Some(layout) if layout.is_complete() => Ok(layout),
            Some(_) => Err(format!("{node} knows no master for some slots")),
            None => {
                Err(format!("{node} does not name the masters of its cluster: the user needs +cluster|slots"))
            }
        })?;
        self.servers
            .lock(|all| all.splice(1.., layout.masters().into_iter().chain(layout.replicas())).count());
        Ok(layout)
    }

    /// Returns the first answer, or the error of the server of the URL.
    fn ask_any<T>(&self, ask: impl Fn(&ServerAddress) -> Result<T, String>) -> Result<T, String> {
        let servers = self.servers.lock(|all| all.clone());
        ask(&servers[0])
            .or_else(|problem| servers[1..].iter().find_map(|other| ask(other).ok()).ok_or(problem))
    }
}
