//! Reduces the error of a failed call to the address, the last cause and a remedy.
//!
//! Each layer of the client adds its words to such an error, and `ClerkError` keeps only the text.
//! `--json` prints that text unchanged.

use kv_node::verdict::Refusal;

const NOT_EXECUTED: &str = "not executed, safe to retry: ";
const REFUSED: &str = "Connection refused";

/// The words before and after the address in a `fiber_rpc::CallError`.
const CALLS: [(&str, &str); 2] =
    [("outcome of a call to ", " is unknown: "), ("call to ", " was not sent: ")];

/// The words before the last cause, in the order in which they may follow each other.
const LAYERS: [&str; 8] = [
    "disconnected: ",
    "connection lost: ",
    "connect failed: ",
    "the peer accepted the connection but did not greet: ",
    "the peer went away: ",
    "invalid argument: ",
    "read failed: ",
    "write failed: ",
];

/// Words of a cause, each with its remedy. The first match applies.
const REMEDIES: [(&str, &str); 6] = [
    (REFUSED, "Start the node, or check the address."),
    ("login", "Check the cluster secret, or the user and its password."),
    ("speaks TLS", "Give the CA certificate with --tls-ca."),
    ("certificate", "Check --tls-ca, --tls-name, --tls-cert and --tls-key."),
    ("TLS", "Check that the node uses TLS, and that the address is its peer port."),
    ("timed out", "Check that the node runs, and that no firewall blocks its peer port."),
];
const OTHER_REMEDY: &str = "Check the address, the network and the log of the node.";

/// A call without an answer, as a message describes it.
struct FailedCall<'a> {
    /// The text before the call.
    context: &'a str,
    address: &'a str,
    cause: &'a str,
    /// The sentences after the cause.
    rest: &'a str,
}

/// Returns the message of a command that has failed.
pub(crate) fn of_command(message: &str) -> String {
    // The leader's refusal of a new member names the node itself, and has the call in parentheses.
    if let Some((refusal, how)) = message.rsplit_once("). Start it ")
        && let Some((subject, reason)) = refusal.split_once(" (")
        && let Some(call) = FailedCall::find(reason)
    {
        let cause = if call.cause == REFUSED { format!("{REFUSED}.") } else { call.explained() };
        return format!("{subject}: {cause} Start it {how}");
    }
    let Some(call) = FailedCall::find(message) else {
        let is_cluster = message.starts_with(NOT_EXECUTED);
        return format!("{message}{}", if is_cluster { ". `kvctl health` shows the problem." } else { "" });
    };
    let context = call.context.strip_suffix(NOT_EXECUTED).unwrap_or(call.context);
    let text = match context.strip_suffix(&format!("does not answer: {}: ", call.address)) {
        Some(subject) => format!("{subject}does not answer at {}: {}", call.address, call.explained()),
        None => format!("{context}{} does not answer: {}", call.address, call.explained()),
    };
    if call.context == NOT_EXECUTED {
        text + " The request was not executed, and is safe to retry."
    } else {
        text
    }
}

/// Returns the cause and the remedy alone, for a message that names the node itself.
pub(crate) fn of_node(message: &str) -> String {
    FailedCall::find(message).map_or_else(|| message.to_owned(), |call| call.explained())
}

/// Returns the cause alone, if the call has failed in the TLS handshake or in the login.
pub(crate) fn of_refusal(message: &str) -> Option<Refusal> {
    // A node checks a password with each call.
    if let Some(reason) =
        message.strip_prefix(NOT_EXECUTED).and_then(|it| it.strip_prefix("unauthenticated: "))
    {
        return Some(Refusal::Login(format!("login failed: {reason}")));
    }
    match FailedCall::find(message)?.cause {
        cause if cause.starts_with("TLS") => Some(Refusal::Handshake(cause.to_owned())),
        cause if cause.starts_with("login failed") => Some(Refusal::Login(cause.to_owned())),
        _ => None,
    }
}

impl FailedCall<'_> {
    fn find(message: &str) -> Option<FailedCall<'_>> {
        let (context, (address, reason)) = CALLS.iter().find_map(|(before, after)| {
            let (context, rest) = message.split_once(before)?;
            Some((context, rest.split_once(after)?))
        })?;
        let (chain, rest) = reason.split_once(". ").unwrap_or((reason, ""));
        let last = LAYERS.iter().fold(chain, |text, layer| text.strip_prefix(layer).unwrap_or(text));
        let cause = match last.split_once(" (os error ") {
            Some((cause, number)) if !number.contains(' ') => cause,
            // The message goes on with other calls.
            Some(_) => return None,
            None if last.starts_with("deadline passed") => "timed out",
            // The call has failed at a limit of the client, and not at the node.
            None if last == chain => return None,
            None => last,
        };
        Some(FailedCall { context, address, cause, rest })
    }

    fn explained(&self) -> String {
        let known = REMEDIES.iter().find(|(words, _)| self.cause.contains(words));
        let remedy = known.map_or(OTHER_REMEDY, |(_, remedy)| remedy);
        let stop = if self.cause.ends_with(['.', '?']) { "" } else { "." };
        format!("{}{stop} {remedy} {}", self.cause, self.rest).trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_becomes_its_last_cause_and_the_text_around_it_stays() {
        let lost = "outcome unknown: outcome of a call to [::1]:7 is unknown: connection lost: read failed: \
                    Connection reset by peer (os error 104). The cluster has a part of the keys";
        let shown = "outcome unknown: [::1]:7 does not answer: Connection reset by peer.";
        assert_eq!(of_command(lost), format!("{shown} {OTHER_REMEDY} The cluster has a part of the keys"));
        let plain = "call to [::1]:7 was not sent: disconnected: connect failed: the peer accepted the \
                     connection but did not greet: the peer went away: invalid argument: this server speaks TLS only";
        assert_eq!(of_node(plain), "this server speaks TLS only. Give the CA certificate with --tls-ca.");
        let shard = "the shard does not answer: a:7: call to a:7 was not sent: deadline passed before it";
        assert!(of_command(shard).starts_with("the shard does not answer at a:7: timed out. Check"));
        let too_large = "invalid request: call to [::1]:7 was not sent: 9 bytes exceed the frame limit of 8";
        assert_eq!(of_command(too_large), too_large);
    }

    #[test]
    fn a_node_that_refuses_a_secret_or_a_password_is_known_to_run() {
        let failed = "call to a:7 was not sent: disconnected: connect failed: ";
        let secret = "login failed: the cluster secrets differ";
        assert_eq!(of_refusal(&format!("{failed}{secret}")), Some(Refusal::Login(secret.to_owned())));
        let password = of_refusal(&format!("{NOT_EXECUTED}unauthenticated: wrong password"));
        assert_eq!(password, Some(Refusal::Login("login failed: wrong password".to_owned())));
        assert_eq!(of_refusal(&format!("{failed}Connection refused (os error 111)")), None);
    }
}
