//! `moon-operator`: runs the `MoonCluster` resources of a Kubernetes cluster.
//!
//! ```text
//!   reconcile:  observe ──────────► apply ──► moon_plan::decide ──► execute ──► status
//!               Kubernetes, nodes   objects                         Kubernetes, kvctl
//! ```
//!
//! - `resource`, `status`: the custom resource. `schema`: its rules. `quantity`: sizes. `error`.
//! - `cluster`: names, labels and API handles of one resource. `ports`: the ports of its nodes.
//! - `objects`, `pod`, `overlay`: the Kubernetes objects, as a function of the spec and the record.
//! - `nodes`: `/metrics`, `/readyz` and `kvctl`.
//! - `verdict`, `obstacles`, `capacity`: what nodes say, why a pod waits, and how much data fits.
//! - `apply`, `observe`, `execute`, `reconcile`: one pass. `users`, `backup`: its further tasks.
//! - `lease`: leader election. `monitor`: probes and metrics of the operator.

mod error;
mod quantity;
mod resource;
mod schema;
mod status;

mod capacity;
mod cluster;
mod nodes;
mod objects;
mod overlay;
mod pod;
mod ports;
mod verdict;

mod apply;
mod backup;
mod execute;
mod observe;
mod obstacles;
mod reconcile;
mod users;

mod lease;
mod monitor;

use std::fmt::Debug;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use futures::StreamExt as _;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ListParams, PartialObjectMeta};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{Controller, controller, watcher};
use kube::{Api, Client, CustomResourceExt as _, Resource, ResourceExt as _};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::cluster::{INSTANCE, MANAGER};
use crate::error::Error;
use crate::lease::Candidate;
use crate::monitor::Monitor;
use crate::reconcile::Operator;
use crate::resource::MoonCluster;

/// The time before another attempt after an error.
const RETRY: Duration = Duration::from_secs(5);

/// Runs Moon clusters on Kubernetes, and scales them with their load
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Reconcile the MoonCluster resources until SIGTERM. RUST_LOG sets the log level
    Run(Options),
    /// Print the CustomResourceDefinition
    Crd,
}

/// The settings of the operator.
#[derive(Args)]
struct Options {
    /// Manage only this namespace [default: all]
    #[arg(long)]
    namespace: Option<String>,
    /// The DNS domain of the Kubernetes cluster
    #[arg(long, default_value = "cluster.local")]
    cluster_domain: String,
    /// Seconds between two looks at a cluster that needs no step
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=300))]
    interval: u64,
    /// The program that changes members and shards
    #[arg(long, default_value = "kvctl")]
    kvctl: PathBuf,
    /// Act only while holding this Lease, in the operator's namespace [default: no leader election]
    #[arg(long, value_name = "NAME", requires = "identity")]
    lease: Option<String>,
    /// The name of this process in the Lease. No other running process may have it
    #[arg(long, value_name = "NAME", env = "POD_NAME")]
    identity: Option<String>,
    /// Serve /livez, /readyz and /metrics on this port of all addresses
    #[arg(long)]
    port: Option<u16>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Run(options) => run(options).await,
        Command::Crd => {
            print!("{}", serde_saphyr::to_string(&MoonCluster::crd()).expect("a schema is valid YAML"));
            Ok(())
        }
    };
    result
        .inspect_err(|error| eprintln!("moon-operator: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn run(options: Options) -> Result<(), Error> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,kube=warn"));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let client = Client::try_default().await?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), namespace = options.namespace, "started");
    let monitor = Arc::new(Monitor::default());
    if let Some(port) = options.port {
        // The first address accepts IPv4, too. The second is for machines without IPv6.
        let addresses: [SocketAddr; 2] =
            [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
        let listener = TcpListener::bind(&addresses[..]).await;
        let listener =
            listener.map_err(|error| Error::Invalid(format!("cannot listen on port {port}: {error}")))?;
        tokio::spawn(Arc::clone(&monitor).serve(listener));
    }
    let election = options.lease.clone().zip(options.identity.clone());
    let mut candidate = election.map(|(name, identity)| Candidate::new(client.clone(), name, identity));
    let standby = async {
        let clusters = api::<MoonCluster>(&client, &options);
        while let Err(error) = clusters.list_metadata(&ListParams::default().limit(1)).await {
            tracing::warn!(error = %Error::from(error), "cannot list the MoonCluster resources");
            tokio::time::sleep(RETRY).await;
        }
        monitor.set_ready();
        Some(candidate.as_mut()?.acquire().await)
    };
    let mut terminate = signal(SignalKind::terminate()).expect("the runtime handles signals");
    let deadline = tokio::select! {
        deadline = standby => deadline,
        _ = terminate.recv() => return Ok(()),
    };
    let control = control(client, options, monitor, async move { _ = terminate.recv().await });
    let Some((mut candidate, deadline)) = candidate.zip(deadline) else {
        control.await;
        return Ok(());
    };
    tracing::info!("this process holds the Lease");
    tokio::select! {
        biased;
        // The end of the process ends all passes, and kills their `kvctl`.
        () = candidate.hold(deadline) => return Err(Error::Invalid("cannot renew the Lease".to_owned())),
        () = control => {}
    }
    candidate.release().await;
    Ok(())
}

/// Reconciles until `shutdown`, and then completes the passes that are in progress.
async fn control(
    client: Client,
    options: Options,
    monitor: Arc<Monitor>,
    shutdown: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let mut controller = Controller::new(api::<MoonCluster>(&client, &options), watcher::Config::default());
    for watch in [
        watch::<Service>,
        watch::<ConfigMap>,
        watch::<StatefulSet>,
        watch::<PodDisruptionBudget>,
        watch::<Job>,
        watch::<Pod>,
        watch::<PersistentVolumeClaim>,
    ] {
        controller = watch(controller, &client, &options);
    }
    monitor.resources.get_or_init(|| controller.store());
    let retry = |_, error: &Error, _| {
        tracing::warn!(%error, "cannot reconcile");
        controller::Action::requeue(RETRY)
    };
    let operator = Arc::new(Operator::new(client, options, Arc::clone(&monitor)));
    let results = controller
        .with_config(controller::Config::default().concurrency(8).debounce(Duration::from_millis(100)))
        .graceful_shutdown_on(shutdown)
        .run(reconcile::reconcile, retry, operator);
    let report = async |result| match result {
        Err(controller::Error::QueueError(error)) => {
            tracing::warn!(%error, "cannot watch");
            monitor.count_error();
        }
        Err(controller::Error::ReconcilerFailed(..)) => monitor.count_error(),
        _ => {}
    };
    results.for_each(report).await;
}

/// Starts a pass when an object of a resource changes. Pods and claims do not name the resource as
/// their owner, so the labels decide.
fn watch<K>(
    controller: Controller<MoonCluster>,
    client: &Client,
    options: &Options,
) -> Controller<MoonCluster>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Send + 'static,
{
    let own = watcher::Config::default().labels(&format!("app.kubernetes.io/managed-by={MANAGER}"));
    controller.watches(api::<PartialObjectMeta<K>>(client, options), own, |object| {
        Some(ObjectRef::new(object.labels().get(INSTANCE)?).within(&object.namespace()?))
    })
}

fn api<K>(client: &Client, options: &Options) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
{
    match &options.namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}
