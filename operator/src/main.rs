//! `moon-operator`: runs the `MoonCluster` resources of a Kubernetes cluster.
//!
//! ```text
//!   reconcile:  apply ──────► observe ──────► moon_plan::decide ──► execute ──► status
//!               objects, pod  Kubernetes, nodes                     Kubernetes, kvctl
//! ```
//!
//! - `resource`, `status`: the custom resource. `quantity`: sizes. `error`.
//! - `cluster`: names, labels and API handles of one resource.
//! - `objects`, `pod`: the Kubernetes objects, as a function of the spec and the record.
//! - `nodes`: `/metrics`, `/readyz` and `kvctl`.
//! - `apply`, `observe`, `execute`, `reconcile`: one pass.

mod error;
mod quantity;
mod resource;
mod status;

mod cluster;
mod nodes;
mod objects;
mod pod;

mod apply;
mod execute;
mod observe;
mod reconcile;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use futures::StreamExt as _;
use kube::runtime::{Controller, controller, watcher};
use kube::{Api, Client, CustomResourceExt as _};
use tracing_subscriber::EnvFilter;

use crate::error::Error;
use crate::reconcile::Operator;
use crate::resource::MoonCluster;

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
    let clusters: Api<MoonCluster> = match &options.namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    tracing::info!(version = env!("CARGO_PKG_VERSION"), namespace = options.namespace, "started");
    let retry = |_, error: &Error, _| {
        tracing::warn!(%error, "cannot reconcile");
        controller::Action::requeue(Duration::from_secs(5))
    };
    Controller::new(clusters, watcher::Config::default())
        .with_config(controller::Config::default().concurrency(8).debounce(Duration::from_millis(100)))
        .shutdown_on_signal()
        .run(reconcile::reconcile, retry, Arc::new(Operator::new(client, options)))
        .for_each(|result| async move {
            if let Err(controller::Error::QueueError(error)) = result {
                tracing::warn!(%error, "cannot watch the MoonCluster resources");
            }
        })
        .await;
    Ok(())
}
