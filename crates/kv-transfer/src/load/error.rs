//! `LoadError`: why a load has stopped. Its text has the advice for `kvctl`, and `redis-server`
//! makes its own advice from the variants.

use std::fmt;

use kv_client::ClerkError;

#[derive(Debug)]
pub enum LoadError {
    /// Nothing is written, because the cluster cannot hold some keys.
    Unfit {
        /// The number of these keys for each reason.
        keys: String,
        /// Whether the length of a value is one of the reasons.
        has_long_values: bool,
    },
    /// The cluster lacks the memory for the keys.
    OutOfMemory(String),
    /// The second pass has stopped, so the cluster has a part of the keys.
    Interrupted {
        cause: Box<LoadError>,
        remedy: String,
    },
    Other(String),
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Unfit { keys, .. } => {
                write!(
                    f,
                    "nothing is written, because the cluster cannot hold {keys}; --skip-others leaves them out"
                )
            }
            LoadError::Interrupted { cause, remedy } => {
                let cause = cause.to_string();
                let cause = cause.trim_end_matches('.');
                write!(f, "{cause}. The cluster has a part of the keys, each of them whole: {remedy}")
            }
            LoadError::OutOfMemory(problem) | LoadError::Other(problem) => f.write_str(problem),
        }
    }
}

impl From<ClerkError> for LoadError {
    fn from(error: ClerkError) -> LoadError {
        match error {
            // The error of a transaction ends with the reply of its failed command.
            ClerkError::Invalid { message } if message.split(": ").any(|part| part.starts_with("OOM ")) => {
                LoadError::OutOfMemory(message)
            }
            error => LoadError::Other(error.to_string()),
        }
    }
}

impl From<String> for LoadError {
    fn from(problem: String) -> LoadError {
        LoadError::Other(problem)
    }
}

impl From<LoadError> for String {
    fn from(error: LoadError) -> String {
        error.to_string()
    }
}
