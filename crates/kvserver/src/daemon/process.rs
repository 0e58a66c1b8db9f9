//! The process of a node: its logging, signals and runtime.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Mutex;
use fiber_runtime::sync::channel::Sender;
use fiber_runtime::{FiberBuilder, Runtime};
use kv_config::{Config, LogFormat, Settings};
use kv_node::auth::certificates::check_certificates;
use kv_node::auth::credentials;
use kv_node::error::{NodeError, no_traces};
use kv_node::storage::directory;
use kv_node::storage::volume::Volume;
use kv_node::traces::Traces;
use kv_process::logging;
use kv_process::metrics::process::container_memory_bytes;
use kv_process::runtime::panics::ExitOnPanic;
use raft_core::core::NodeId;
use rustix::fs::Mode;
use signal_hook::consts::{SIGHUP, SIGUSR1};
use signal_hook::iterator::Signals;

use super::loading::{self, Loading};
use super::options::Options;
use super::reload::{self, Reload};
use super::signals::{Terminal, stop_signals};
use super::startup::start_on;
use super::supervisor::{Event, MAX_EVENTS, Stop, supervise};
use super::{manager, sizing};
use crate::uploads::buckets::open_buckets;

/// Exit status after a second signal, as shells show an interrupted program.
const INTERRUPTED: i32 = 130;

/// What a cluster with a password and without a required cluster secret needs before its upgrade.
const UPGRADE_STEPS: &str = "the peer port needs a login, also from kvctl and Rust clients. Nodes of 0.6.0 log in \
    only with a cluster secret: before a rolling upgrade, restart each of them with cluster_secret=SECRET,none. \
    See docs/operate/upgrading.md";

/// Refuses what a start of the configuration's nodes would refuse before it opens anything.
///
/// # Errors
/// The error of the first such node.
pub fn check(config: &Config) -> Result<(), NodeError> {
    check_certificates(config)?;
    credentials::read(config)?;
    credentials::check_kept_password(config)?;
    open_buckets(&config.settings)?;
    Traces::check(&config.settings).map_err(no_traces)?;
    config.nodes.keys().try_for_each(|id| directory::check(&config.settings.data, NodeId(*id)))
}

/// Returns what is unsafe about a configuration that [`check`] accepts, and whom its nodes refuse.
///
/// # Errors
/// The password or the cluster secret cannot be read.
pub fn warnings(config: &Config) -> Result<Vec<String>, NodeError> {
    let settings = &config.settings;
    let (_, secret) = credentials::read(config)?;
    let mut warnings = Vec::from_iter(secret.warning().map(str::to_owned));
    let ports = BTreeSet::from_iter(config.nodes.keys().flat_map(|id| config.protected_ports(*id)));
    if !settings.has_password() && !ports.is_empty() {
        let ports = Vec::from_iter(ports).join(" and the ");
        let readiness = if settings.names_protected_mode { "" } else { ", and the node is not ready" };
        warnings.push(format!(
            "until the user default has a password, other machines are refused at the {ports}{readiness}. Set \
             password_file, or protected_mode=off if all who reach the nodes may read and write"
        ));
    }
    // Without the secret of the machine, no node of this release has run here.
    let has_run = |id: &u64| directory::path(&settings.data, NodeId(*id)).exists();
    let may_have_password = settings.has_password() || config.nodes.keys().any(has_run);
    if !secret.is_required() && may_have_password && !settings.machine_secret_file().exists() {
        let condition = if settings.has_password() { "with" } else { "if the user default has" };
        warnings.push(format!("{condition} a password, {UPGRADE_STEPS}"));
    }
    Ok(warnings)
}

/// Runs node `id` until a signal stops it. With `read`, SIGHUP reloads the settings.
///
/// # Errors
/// The node did not start, or could not go on.
pub fn run_node(
    config: Config,
    id: u64,
    options: Options,
    read: Option<reload::Read>,
) -> Result<(), NodeError> {
    run_process(config, id, options, read, None)
}

/// As [`run_node`]. With `loading` the node runs as `redis-server`.
pub(crate) fn run_process(
    mut config: Config,
    id: u64,
    mut options: Options,
    read: Option<reload::Read>,
    loading: Option<Loading>,
) -> Result<(), NodeError> {
    options.is_redis_server = loading.is_some();
    options.loads = loading.is_some();
    if !config.nodes.contains_key(&id) {
        let last = *config.nodes.keys().last().expect("a configuration has at least one node");
        return Err(NodeError::UnknownNode { id, last });
    }
    // What this process writes is its users' data: no file of it is for other users of the machine.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let settings = config.settings.clone();
    let format = match settings.log_format {
        LogFormat::Text => logging::Format::Text,
        LogFormat::Json => logging::Format::Json,
    };
    let (writer, log) = logging::init_with(format, &settings.log_level, settings.log_file.as_deref())?;
    let writer = Arc::new(writer);
    let mut load = None;
    if let Some(loading) = loading {
        (loading.announce)();
        load = Some(loading.load);
    }
    let for_panics = Arc::clone(&writer);
    let exit_on_panic = ExitOnPanic::new(move || for_panics.flush());
    let (stop, stops) = fiber_runtime::sync::channel::bounded(MAX_EVENTS);
    let (hangup, hangups) = fiber_runtime::sync::channel::bounded(1);
    let terminal = Terminal::find().filter(|_| settings.log_file.is_none());
    listen_for_stop(stop.clone(), options.stop_with_stdin, read.is_some().then_some(hangup), terminal)?;
    fiber_runtime::diagnostics::dump_on_signal(SIGUSR1)
        .map_err(|source| NodeError::System { action: "listen for SIGUSR1", source })?;

    if let Some(bytes) = container_memory_bytes().filter(|_| !config.is_witness(id)) {
        sizing::fit_into_container(&mut config.settings, bytes);
    }
    let runtime = runtime(&settings)?;
    let volume = if settings.is_transient { Volume::Transient(Default::default()) } else { Volume::REAL };
    let running = runtime.block_on(move || start_on(volume, config, NodeId(id), options));
    let running = match running {
        Ok(running) => running,
        Err(error) => {
            drop(exit_on_panic);
            runtime.stop(Duration::ZERO);
            return Err(error);
        }
    };
    let reload = read.map(|read| Reload {
        read,
        settings: settings.clone(),
        log,
        failures: running.node.group.failures.clone(),
        auth: Arc::clone(&running.node.requests.auth),
        certificates: Arc::clone(&running.node.requests.certificates),
        resp: running.resp.as_ref().map(|(handle, _)| handle.clone()),
        password_error: None,
    });
    let reload = reload.map(|reload| Arc::new(Mutex::new(reload)));
    let result = runtime.block_on(move || {
        match load {
            None => manager::notify(manager::READY),
            Some(load) => loading::spawn(Arc::clone(&running.node), load, stop.clone()),
        }
        manager::keep_notifying();
        if let Some(reload) = reload.clone() {
            FiberBuilder::new().name("reload").spawn(move || reload::serve(&reload, &hangups)).detach();
        }
        supervise(running, options, &stop, &stops, reload.as_deref())
    });
    // The node has ended. The remaining fibers are cancelled in any order.
    drop(exit_on_panic);
    let report = runtime.stop(Duration::from_millis(100));
    // Fibers that wait for ever are cancelled. One that does not end then holds something up.
    if report.leftover.is_empty() {
        tracing::info!("stopped");
    } else {
        tracing::warn!(%report, "stopped");
    }
    result
}

fn runtime(settings: &Settings) -> Result<Runtime, NodeError> {
    /// How long a fiber may hold its worker before it delays a heartbeat. With the runtime's 10 ms,
    /// the monitor would wake an idle node as often as the heartbeats do.
    const HOG_LIMIT: Duration = Duration::from_millis(50);
    if let Err(error) = kv_process::runtime::check_stacks_for(settings.max_connections) {
        tracing::warn!("fewer clients than max_connections={} are served: {error}", settings.max_connections);
    }
    let builder = Runtime::builder().name("kv").stack_size(settings.stack_bytes).hog_limit(HOG_LIMIT);
    let builder = if settings.workers == 0 { builder } else { builder.workers(settings.workers) };
    kv_process::runtime::start(builder)
        .map_err(|source| NodeError::System { action: "start the runtime", source })
}

/// Turns signals, and if asked for the end of standard input, into a reason to stop. SIGHUP is sent
/// to `hangup` instead, and is a reason only if `terminal` is closed.
fn listen_for_stop(
    stop: Sender<Event>,
    stop_with_stdin: bool,
    hangup: Option<Sender<()>>,
    terminal: Option<Terminal>,
) -> Result<(), NodeError> {
    let system = |action| move |source| NodeError::System { action, source };
    // `nohup` is there to keep SIGHUP from stopping a node, not from reloading it.
    let wanted = stop_signals().into_iter().chain(hangup.is_some().then_some(SIGHUP));
    let mut signals = Signals::new(wanted).map_err(system("listen for signals"))?;
    let on_signal = stop.clone();
    std::thread::Builder::new()
        .name("kv-signals".to_owned())
        .spawn(move || {
            let mut asked = false;
            for signal in signals.forever() {
                if let Some(hangup) = hangup.as_ref().filter(|_| signal == SIGHUP) {
                    // Full: the settings are about to be read.
                    let _ = hangup.try_send(());
                    if !terminal.as_ref().is_some_and(Terminal::is_closing) {
                        continue;
                    }
                }
                // The kernel and the shell may both send SIGHUP when a terminal is closed.
                if asked && signal != SIGHUP {
                    std::process::exit(INTERRUPTED);
                }
                asked = true;
                // Full or closed: the node is stopping already.
                let _ = on_signal.try_send(Event::Stop(Stop::Signal(signal)));
            }
        })
        .map_err(system("start the thread for signals"))?;
    if stop_with_stdin {
        std::thread::Builder::new()
            .name("kv-stdin".to_owned())
            .spawn(move || {
                // Whatever is written there is not for this program; an error is an end as well.
                let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
                let _ = stop.try_send(Event::Stop(Stop::InputClosed));
            })
            .map_err(system("start the thread for standard input"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
