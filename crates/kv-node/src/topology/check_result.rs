//! The result of the comparisons of state hashes, for the parts that report it.

use std::path::PathBuf;

use fiber_runtime::sync::Spin;
use kv_process::metrics::Text;

/// What the comparisons have found.
#[derive(Default)]
pub struct CheckResult {
    found: Spin<Found>,
}

#[derive(Clone, Default)]
struct Found {
    /// Why the node serves no more.
    difference: Option<String>,
    /// Who has which hash, while none has a majority.
    dispute: Option<String>,
    /// What earlier repairs have set aside.
    kept: Vec<PathBuf>,
    /// The last index at which the node had the hash of a majority.
    agreed_index: u64,
}

impl CheckResult {
    /// Whether the node serves no more, because its state differs.
    pub(crate) fn differs(&self) -> bool {
        self.found.lock(|found| found.difference.is_some())
    }

    pub fn set_difference(&self, report: String) {
        self.found.lock(|found| found.difference = Some(report));
    }

    pub fn set_dispute(&self, dispute: Option<String>) {
        self.found.lock(|found| found.dispute = dispute);
    }

    /// Notes that a majority has this node's hash at `index`. Returns the dispute that this ends.
    pub fn note_agreement(&self, index: u64) -> Option<String> {
        self.found.lock(|found| {
            found.agreed_index = index;
            found.dispute.take()
        })
    }

    pub fn set_kept(&self, kept: Vec<PathBuf>) {
        self.found.lock(|found| found.kept = kept);
    }

    pub fn has_kept(&self) -> bool {
        self.found.lock(|found| !found.kept.is_empty())
    }

    pub(crate) fn note(&self) -> Option<String> {
        let Found { difference, dispute, kept, .. } = self.found.lock(|found| found.clone());
        let kept: Vec<String> = kept.iter().map(|path| path.display().to_string()).collect();
        let repaired = (!kept.is_empty()).then(|| {
            format!(
                "a state that differed from the majority was set aside, and may have writes that the cluster lacks: \
                 inspect and remove {}",
                kept.join(", ")
            )
        });
        let parts: Vec<String> = [difference.or(dispute), repaired].into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Adds what an operator should know to `text`, which may be empty.
    pub(crate) fn add_note(&self, text: String) -> String {
        match self.note() {
            Some(note) if text.is_empty() => note,
            Some(note) => format!("{note}; {text}"),
            None => text,
        }
    }

    pub(crate) fn write_metrics(&self, text: &mut Text<'_>) {
        let Found { difference, dispute, kept, agreed_index } = self.found.lock(|found| found.clone());
        let differs = u8::from(difference.is_some());
        text.gauge(
            "kv_state_differs",
            "1 if the state differs from the majority: the node serves nothing.",
            differs,
        );
        let disputed = u8::from(dispute.is_some());
        text.gauge("kv_state_disputed", "1 if state hashes differ, and none has a majority.", disputed);
        text.gauge("kv_state_kept_directories", "States that differed and are set aside.", kept.len());
        text.gauge(
            "kv_state_agreed_index",
            "Last index at which a majority had the state of this node.",
            agreed_index,
        );
    }
}
