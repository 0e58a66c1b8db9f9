//! `kvserver recover`: shows what the directory of a stopped node holds, and with `--force` makes
//! the node a cluster of its own.

use kvserver::node::Recovery;
use rustix::fs::Mode;

use super::{SettingArguments, show};

const WARNING: &str = "\
Writes that only the other nodes had are lost. Writes that were not acknowledged may appear.
Of several survivors, recover the one with the highest term, and then the highest index, and no other.
The other nodes must stay off until their directories are moved away.";

pub(super) fn run(id: u64, force: bool, settings: &SettingArguments) -> Result<(), String> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let config = settings.load()?;
    let failed = |error| format!("cannot recover node {id}: {error}");
    let recovery = Recovery::open(&config, id).map_err(failed)?;
    let (survivor, keys) = (recovery.survivor(), recovery.keys());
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
            "Version 0.1 has written this directory. Its cluster has no number, so the former nodes cannot be refused.\n\n",
        );
    }
    let place = config.member(id).map(|member| member.rpc).unwrap_or_default();
    if !force {
        show(&format!(
            "Nothing was changed. With --force, node {id} becomes the only voter of a new cluster, at {place}.\n"
        ));
        return Ok(());
    }
    let cluster = recovery.run().map_err(failed)?;
    show(&format!(
        "Node {id} is the only voter of the cluster {cluster:016x}, at {place}. Start it. Then start each other node with an \
         empty directory and --join, and use `kvctl member add`.\n"
    ));
    Ok(())
}
