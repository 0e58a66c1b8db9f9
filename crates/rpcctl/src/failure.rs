//! Why the program failed: a message and an exit status.

use std::io;

use fiber_rpc::{CallError, Code};

/// See the variants' messages, and [`exit_status`](Failure::exit_status).
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("cannot start the runtime: {0}")]
    Runtime(io::Error),
    #[error("cannot find the address of {address}: {source}")]
    Address { address: String, source: io::Error },
    #[error("cannot set up TLS: {0}")]
    Tls(fiber_rpc::tls::TlsError),
    #[error("{0}{hint}", hint = hint(.0))]
    Call(#[from] CallError),
    #[error("the server offers no {service}: it was built without `{option}`")]
    NotOffered { service: &'static str, option: &'static str },
    #[error("the server has no service {0}; `list` shows those that it has")]
    NoService(String),
    #[error("service {service} has no method {method}; `describe {service}` shows those that it has")]
    NoMethod { service: String, method: String },
    #[error("{0} is not of the form SERVICE.METHOD")]
    NotAMethod(String),
    #[error("service {0} is known by name only: it was not generated from a .proto file")]
    NoSchema(String),
    #[error("the server sent an invalid schema: {0}")]
    BadSchema(String),
    #[error("the arguments are not a {message}: {source}")]
    Arguments { message: String, source: serde_json::Error },
    #[error("{method} takes {takes}")]
    Count { method: String, takes: &'static str },
    #[error("the reply is not a {message}: {cause}")]
    Reply { message: String, cause: String },
    #[error("no ping was answered")]
    NoPong,
    #[error("reading standard input failed: {0}")]
    Input(io::Error),
    #[error("writing to standard output failed: {0}")]
    Output(io::Error),
}

impl Failure {
    /// As `--help` explains them.
    pub(crate) fn exit_status(&self) -> u8 {
        match self {
            Failure::Call(CallError::NotSent { .. }) => 4,
            Failure::Call(CallError::OutcomeUnknown { .. }) => 3,
            Failure::Address { .. }
            | Failure::Tls(_)
            | Failure::NotAMethod(_)
            | Failure::Arguments { .. }
            | Failure::Count { .. } => 2,
            _ => 1,
        }
    }

    /// Converts an error of a built-in service, which the server may not have.
    pub(crate) fn of_built_in(error: CallError, service: &'static str, option: &'static str) -> Failure {
        match error.status().map(|status| status.code()) {
            Some(Code::UnknownService) => Failure::NotOffered { service, option },
            _ => Failure::Call(error),
        }
    }
}

fn hint(error: &CallError) -> &'static str {
    match error.status().map(|status| status.code()) {
        Some(Code::Unauthenticated) => ". rpcctl cannot log in; it sends credentials only as metadata (-m)",
        _ => "",
    }
}
