//! The hot keys in `kvctl top`. A node counts them only while it is asked for them.

use std::collections::BTreeMap;
use std::time::Instant;

use kv_client::RuntimeClerk;
use kv_protocol::wire::hot_keys::{KeyTotals, heaviest};

use crate::endpoints::{Endpoint, at_once};
use crate::survey::{Look, Surveys};

/// The keys that are shown.
const SHOWN: usize = 10;

/// The requests that each node has counted for its hottest keys, at one moment.
pub(crate) struct Counted {
    at: Instant,
    by_address: BTreeMap<String, BTreeMap<Vec<u8>, u64>>,
}

impl Counted {
    pub(crate) fn ask(clerk: &RuntimeClerk, surveys: &Surveys) -> Counted {
        let serves = |look: &&Look| look.status.as_ref().is_ok_and(|status| !status.is_witness);
        let addresses: Vec<String> =
            surveys.nodes().filter(serves).map(|look| look.address.clone()).collect();
        let keys = at_once(&addresses, |address: &String| Endpoint::new(address.clone()).hot_keys(clerk));
        let answered = addresses.into_iter().zip(keys).filter_map(|(address, keys)| Some((address, keys?)));
        let by_address = answered.map(|(address, keys)| (address, BTreeMap::from_iter(keys))).collect();
        Counted { at: Instant::now(), by_address }
    }

    /// The keys with the most requests a second since `before`.
    pub(crate) fn since(&self, before: &Counted) -> KeyTotals {
        let mut requests = BTreeMap::<Vec<u8>, u64>::new();
        for (address, keys) in &self.by_address {
            let Some(earlier) = before.by_address.get(address) else { continue };
            for (key, total) in keys {
                // A key that was not among the reported ones had at most as much as the last of
                // them.
                let least =
                    || earlier.values().min().copied().filter(|_| earlier.len() >= keys.len()).unwrap_or(0);
                let grown = total.saturating_sub(earlier.get(key).copied().unwrap_or_else(least));
                *requests.entry(key.clone()).or_default() += grown;
            }
        }
        let seconds = self.at.duration_since(before.at).as_secs_f64().max(0.001);
        requests.retain(|_, requests| *requests > 0);
        requests.values_mut().for_each(|requests| *requests = (*requests as f64 / seconds).ceil() as u64);
        heaviest(requests, SHOWN)
    }
}
