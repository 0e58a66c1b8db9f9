//! What can go wrong in one pass. The texts appear in the status and in events.

/// An operating error. The next pass tries again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server has refused a request, or does not answer.
    #[error("Kubernetes: {}", api_message(.0))]
    Kubernetes(#[from] kube::Error),
    /// `kvctl` has failed, or has printed something unexpected.
    #[error("kvctl {command}: {problem}")]
    Kvctl { command: String, problem: String },
    /// The credentials cannot be written for `kvctl`.
    #[error("cannot write a temporary file: {0}")]
    File(#[from] std::io::Error),
    /// The user must change something.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Whether the resource has changed since it was read. That is no failure.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Error::Kubernetes(kube::Error::Api(status)) if status.code == 409)
    }
}

fn api_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}
