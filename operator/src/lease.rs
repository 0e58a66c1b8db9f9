//! Leader election with a Lease.
//!
//! ```text
//!   leader:   sends a renewal ─────────── DEADLINE ──► stops acting
//!   standby:          sees that renewal ──────────────── DURATION ──► takes the Lease
//! ```
//!
//! Each process measures with its own monotonic clock, so the times in the Lease are only for
//! people. Each write names the version that was read, so of two candidates one fails.
//!
//! The operator has its own leader election. `kube-lease-manager` compares the clocks of different
//! machines, and does not stop a leader that cannot reach the API server. `kube-leader-election`
//! needs an older kube.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::error::Error;

/// How long a Lease must stay unchanged before another process takes it.
const DURATION: Duration = Duration::from_secs(15);
/// How long a leader acts after it has sent its last successful renewal.
const DEADLINE: Duration = Duration::from_secs(10);
/// The time between two attempts.
const PERIOD: Duration = Duration::from_secs(2);
/// The time of one attempt.
const ATTEMPT: Duration = Duration::from_secs(4);

/// One process in the election.
pub struct Candidate {
    api: Api<Lease>,
    name: String,
    identity: String,
    /// The version of the Lease that was seen last, and since when. A deleted Lease has none.
    seen: Option<(Option<String>, Instant)>,
}

impl Candidate {
    /// The Lease is in the namespace of the process. No two running processes may share `identity`.
    pub fn new(client: Client, name: String, identity: String) -> Self {
        Candidate { api: Api::default_namespaced(client), name, identity, seen: None }
    }

    /// Waits until this process holds the Lease. Returns until when it may act.
    pub async fn acquire(&mut self) -> Instant {
        loop {
            if let Some(deadline) = self.attempt(false).await {
                return deadline;
            }
            sleep(PERIOD).await;
        }
    }

    /// Renews the Lease, and returns when this process must stop acting.
    pub async fn hold(&mut self, mut deadline: Instant) {
        loop {
            let renewal = async {
                sleep(PERIOD).await;
                self.attempt(true).await
            };
            match timeout_at(deadline, renewal).await {
                Ok(renewed) => deadline = renewed.unwrap_or(deadline),
                Err(_) => return,
            }
        }
    }

    /// Lets a standby take over at once. The process must have stopped acting.
    pub async fn release(&self) {
        let release = async {
            let mut lease = self.api.get(&self.name).await?;
            if lease.spec.get_or_insert_default().holder_identity.take().as_ref() == Some(&self.identity) {
                self.api.replace(&self.name, &PostParams::default(), &lease).await?;
            }
            Ok::<_, Error>(())
        };
        if !matches!(timeout(ATTEMPT, release).await, Ok(Ok(()))) {
            tracing::warn!(lease = self.name, "cannot release the Lease, so it expires");
        }
    }

    /// Returns the new deadline if the Lease was taken or renewed.
    async fn attempt(&mut self, is_leader: bool) -> Option<Instant> {
        let deadline = Instant::now() + DEADLINE;
        match timeout(ATTEMPT, self.write(is_leader)).await {
            Ok(Ok(is_held)) => return is_held.then_some(deadline),
            Ok(Err(error)) if error.is_conflict() => {}
            Ok(Err(error)) => tracing::warn!(lease = self.name, %error, "cannot write the Lease"),
            Err(_) => tracing::warn!(lease = self.name, "cannot write the Lease: timed out"),
        }
        None
    }

    async fn write(&mut self, is_leader: bool) -> Result<bool, Error> {
        let found = self.api.get_opt(&self.name).await?;
        if !self.may_take(found.as_ref(), is_leader, Instant::now()) {
            return Ok(false);
        }
        let exists = found.is_some();
        let mut lease = found.unwrap_or_default();
        lease.metadata.name = Some(self.name.clone());
        let spec = lease.spec.get_or_insert_default();
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        spec.lease_duration_seconds = Some(DURATION.as_secs() as i32);
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = spec.renew_time.clone();
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        match exists {
            true => self.api.replace(&self.name, &PostParams::default(), &lease).await?,
            false => self.api.create(&PostParams::default(), &lease).await?,
        };
        Ok(true)
    }

    fn may_take(&mut self, lease: Option<&Lease>, is_leader: bool, now: Instant) -> bool {
        let is_free = match lease {
            // The holder of a deleted Lease may still act.
            None => is_leader || self.seen.is_none(),
            Some(lease) => {
                let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref());
                holder.is_none_or(|holder| holder.is_empty() || holder == self.identity)
            }
        };
        let version = lease.and_then(|lease| lease.metadata.resource_version.clone());
        self.seen.take_if(|(seen, _)| *seen != version);
        let (_, since) = self.seen.get_or_insert((version, now));
        is_free || now - *since >= DURATION
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::objects::typed;

    #[tokio::test]
    async fn a_standby_waits_until_the_lease_has_not_changed_for_its_duration() {
        let config = kube::Config::new("http://unused.invalid".parse().expect("it is a URL"));
        let client = Client::try_from(config).expect("it connects only for a request");
        let mut standby = Candidate::new(client, "lease".to_owned(), "b".to_owned());
        let held = |version: &str, holder: Option<&str>| -> Option<Lease> {
            Some(typed(json!({"metadata": {"resourceVersion": version}, "spec": {"holderIdentity": holder}})))
        };
        let start = Instant::now();
        for (second, lease, may_take) in [
            (0, held("1", Some("a")), false),
            (14, held("2", Some("a")), false),
            (28, held("2", Some("a")), false),
            (29, held("2", Some("a")), true),
            (30, None, false),
            (45, None, true),
            (46, held("3", None), true),
            (47, held("4", Some("b")), true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(standby.may_take(lease.as_ref(), false, now), may_take, "at {second} s");
        }
    }
}
