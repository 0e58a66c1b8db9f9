//! `kvserver recover`: shows what the directory of a stopped node holds, and with `--force` makes
//! the node a cluster of its own. `--undo` reverts that.

use clap::Args;
use kv_config::Config;
use kvserver::daemon::Recovery;
use raft_core::recovery::RecoverError;
use raft_core::recovery::Undone;
use raft_core::replica::ReplicaError;
use raft_core::wal::WalError;
use rustix::fs::Mode;

use super::{SettingArguments, show};

const WARNING: &str = "\
Writes that only the other nodes had are lost. Writes that were not acknowledged may appear.
Of several survivors, recover the one with the highest term, and then the highest index, and no other.
The other nodes must stay off until their directories are moved away.";

#[derive(Args)]
pub(super) struct Arguments {
    /// Which node of the configuration file to recover
    #[arg(long, value_name = "ID", requires = "file")]
    id: u64,
    /// Change the data directory
    #[arg(long)]
    force: bool,
    /// Go ahead whatever the other members answer. They stop when they meet the recovered node,
    /// even if they have a leader and later writes
    #[arg(long)]
    ignore_members: bool,
    /// Undo the recovery that has made this cluster ID. Run it for the recovered node, and for
    /// each node that it has stopped
    #[arg(long, value_name = "CLUSTER_ID", value_parser = parse_cluster)]
    undo: Option<u64>,
    #[command(flatten)]
    settings: SettingArguments,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), String> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let config = arguments.settings.load()?;
    match arguments.undo {
        None => recover(&config, arguments),
        Some(cluster) => undo(&config, arguments, cluster),
    }
}

fn recover(config: &Config, &Arguments { id, force, ignore_members, .. }: &Arguments) -> Result<(), String> {
    let failed = |error| format!("cannot recover node {id}: {}", explained(&error));
    let recovery = Recovery::open(config, id).map_err(failed)?;
    let recovery = if ignore_members { recovery.ignore_members() } else { recovery };
    let survivor = recovery.survivor();
    let keys = recovery.keys();
    show(&format!(
        "cluster     {:?}, number {:016x}\nmembers     {}\nlast entry  term {}, index {} (known to be committed: {})\n\
         keys        {keys}\n\n{WARNING}\n\n",
        survivor.name,
        survivor.cluster,
        survivor.members,
        survivor.last.term,
        survivor.last.index,
        survivor.commit_index
    ));
    if survivor.cluster == 0 {
        show(
            "Version 0.1 has written this directory. Its cluster has no ID, so the former nodes cannot be refused.\n\n",
        );
    }
    let address = config.member(id).map(|member| member.rpc).unwrap_or_default();
    if recovery.is_needless() {
        show(&format!(
            "Nothing was changed. Node {id} is the only voter of the cluster {:016x} already.\n",
            survivor.cluster
        ));
        // With --ignore-members, that lifts the check before the first start.
        return if force { recovery.run().map(drop).map_err(failed) } else { Ok(()) };
    }
    if recovery.is_shard() {
        show(
            "A recovered shard serves only after it was compared with the other shards: see `kvctl shard list`.\n\n",
        );
    }
    if !force {
        recovery
            .check()
            .map_err(|refusal| format!("with --force, the recovery would be refused: {refusal}"))?;
        show(&format!(
            "Nothing was changed. With --force, node {id} becomes the only voter of a new cluster, at {address}.\n"
        ));
        return Ok(());
    }
    let cluster = recovery.run().map_err(failed)?;
    show(&format!(
        "Node {id} is the only voter of the cluster {cluster:016x}, at {address}. Start it. Then start each other node with an \
         empty data directory and --join, and use `kvctl member add`.\n\
         The former files stay in its folder before-{cluster:016x}, for --undo {cluster:016x}.\n"
    ));
    Ok(())
}

fn undo(
    config: &Config,
    &Arguments { id, ignore_members, .. }: &Arguments,
    cluster: u64,
) -> Result<(), String> {
    let undone = Recovery::undo(config, id, cluster, ignore_members)
        .map_err(|error| format!("cannot undo the recovery at node {id}: {}", explained(&error)))?;
    show(&match undone {
        Undone::Restored(aside) => format!(
            "Node {id} has its files from before the recovery. What was written since then is in {}.\n",
            aside.display()
        ),
        Undone::Readmitted => {
            format!("Node {id} may start again, once no node of the cluster {cluster:016x} runs.\n")
        }
        _ => format!(
            "Nothing was changed. Node {id} has no files from before the cluster {cluster:016x} to go back to, and is not stopped by it.\n"
        ),
    });
    Ok(())
}

/// Adds the remedy if the node still runs, or a check has failed.
fn explained(error: &RecoverError) -> String {
    match error {
        RecoverError::Read(ReplicaError::Wal(WalError::Locked { .. }))
        | RecoverError::Log(WalError::Locked { .. }) => {
            format!("{error}. Stop the node first")
        }
        RecoverError::Refused(_) => format!("{error}. To override this check, add --ignore-members"),
        _ => error.to_string(),
    }
}

fn parse_cluster(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16)
        .map_err(|_| "expected the 16 hexadecimal digits that `kvserver recover` has printed")
}
