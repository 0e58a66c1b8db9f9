//! `KvDrift`: a node asks another one which of their settings differ. No value is sent. Nodes up to
//! 0.5.0 do not have the service.
//!
//! ```text
//!   caller                                         callee
//!   Begin { X25519 public key }              ──►
//!                                            ◄──   { X25519 public key }
//!   Compare { HMAC(K, key, value) for each } ──►
//!                                            ◄──   { the keys that differ }
//! ```
//!
//! `K` is the shared secret of the two key pairs, which serve one comparison only. So whoever
//! records the connection has nothing to try passwords against. The callee sends nothing that is
//! derived from a value, so a stranger that calls learns only whether one guess is right, as from a
//! login. A node calls only members, which hold all data anyway. As for the login, only TLS
//! protects against somebody who can intercept connections.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::{CallError, Channel, Code, Status};
use fiber_runtime::sync::Spin;
use kv_config::equal::SharedSetting;
use prost::Message;
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::hmac;
use ring::rand::SystemRandom;

pub(super) const SERVICE: &str = "moon.kv.KvDrift";
pub(super) const BEGIN: &str = "Begin";
pub(super) const COMPARE: &str = "Compare";

/// The most comparisons that have begun and not ended. At the limit the oldest one is dropped.
const MAX_SESSIONS: usize = 256;

/// The request and the reply of `Begin`.
#[derive(Message)]
pub(super) struct Greeting {
    #[prost(bytes = "vec", tag = "1")]
    public_key: Vec<u8>,
    /// Set by a member of the callee's shard that listens on loopback: no node can ask it.
    #[prost(message, optional, tag = "2")]
    pub(super) loopback: Option<Loopback>,
}

#[derive(Clone, Message)]
pub(super) struct Loopback {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    /// The address of its peer port.
    #[prost(string, tag = "2")]
    pub(super) address: String,
}

/// The request of `Compare`.
#[derive(Message)]
pub(super) struct Tags {
    /// The public key of the callee.
    #[prost(bytes = "vec", tag = "1")]
    session: Vec<u8>,
    #[prost(string, repeated, tag = "2")]
    keys: Vec<String>,
    /// One for each key.
    #[prost(bytes = "vec", repeated, tag = "3")]
    tags: Vec<Vec<u8>>,
}

/// The reply of `Compare`.
#[derive(Message)]
pub(super) struct Differing {
    #[prost(string, repeated, tag = "1")]
    keys: Vec<String>,
}

/// The key pair of one side for one comparison.
struct KeyPair {
    private: EphemeralPrivateKey,
    public: Vec<u8>,
}

impl KeyPair {
    fn generate() -> KeyPair {
        let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new());
        let private = private.expect("the kernel has random numbers");
        let public = private.compute_public_key().expect("the key is valid").as_ref().to_vec();
        KeyPair { private, public }
    }

    fn agree(self, other: &Greeting) -> Result<hmac::Key, Status> {
        let other = UnparsedPublicKey::new(&X25519, &other.public_key);
        agree_ephemeral(self.private, &other, |secret| hmac::Key::new(hmac::HMAC_SHA256, secret))
            .map_err(|_| Status::invalid_argument("the public key is not one of X25519"))
    }
}

/// What the tag of a setting is computed over. No key has `=` in it.
fn line(setting: &SharedSetting) -> Vec<u8> {
    format!("{}={}", setting.key, setting.value).into_bytes()
}

pub(super) fn decode<T: Message + Default>(payload: Bytes) -> Result<T, Status> {
    T::decode(payload).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Returns the keys of `own` for which the node at `channel` has another value.
pub(super) fn compare(
    channel: &Channel,
    own: &[SharedSetting],
    loopback: Option<Loopback>,
    deadline: Instant,
) -> Result<Vec<&'static str>, CallError> {
    converse(own, loopback, |method, request| channel.call(SERVICE, method, request, deadline))
}

fn converse(
    own: &[SharedSetting],
    loopback: Option<Loopback>,
    mut call: impl FnMut(&'static str, Bytes) -> Result<Bytes, CallError>,
) -> Result<Vec<&'static str>, CallError> {
    let pair = KeyPair::generate();
    let greeting = Greeting { public_key: pair.public.clone(), loopback };
    let callee: Greeting = decode(call(BEGIN, greeting.encode_to_vec().into())?)?;
    let secret = pair.agree(&callee)?;
    let tags = Tags {
        session: callee.public_key,
        keys: own.iter().map(|setting| setting.key.to_owned()).collect(),
        tags: own.iter().map(|setting| hmac::sign(&secret, &line(setting)).as_ref().to_vec()).collect(),
    };
    let differing: Differing = decode(call(COMPARE, tags.encode_to_vec().into())?)?;
    Ok(own
        .iter()
        .map(|setting| setting.key)
        .filter(|key| differing.keys.iter().any(|it| it == key))
        .collect())
}

/// The callee's side: for each comparison that has begun, its public key and the shared secret.
#[derive(Default)]
pub(super) struct Sessions(Spin<VecDeque<(Vec<u8>, hmac::Key)>>);

impl Sessions {
    pub(super) fn begin(&self, caller: &Greeting) -> Result<Greeting, Status> {
        let pair = KeyPair::generate();
        let public_key = pair.public.clone();
        let session = (public_key.clone(), pair.agree(caller)?);
        self.0.lock(|sessions| {
            if sessions.len() == MAX_SESSIONS {
                sessions.pop_front();
            }
            sessions.push_back(session);
        });
        Ok(Greeting { public_key, loopback: None })
    }

    /// Ends a comparison. A key that only one of the two releases has does not differ.
    pub(super) fn compare(&self, request: &Tags, own: &[SharedSetting]) -> Result<Differing, Status> {
        let session = self.0.lock(|sessions| {
            let index = sessions.iter().position(|(public_key, _)| *public_key == request.session)?;
            sessions.remove(index)
        });
        let (_, secret) =
            session.ok_or_else(|| Status::new(Code::Unavailable, "no such comparison has begun"))?;
        let differs = |setting: &&SharedSetting| {
            let given = request.keys.iter().zip(&request.tags).find(|(key, _)| *key == setting.key);
            given.is_some_and(|(_, tag)| hmac::verify(&secret, &line(setting), tag).is_err())
        };
        Ok(Differing { keys: own.iter().filter(differs).map(|setting| setting.key.to_owned()).collect() })
    }
}

#[cfg(test)]
mod tests {
    use kv_config::equal::Scope;

    use super::*;

    fn settings(pairs: &[(&'static str, &str)]) -> Vec<SharedSetting> {
        let setting =
            |&(key, value): &(_, &str)| SharedSetting { key, scope: Scope::Store, value: value.into() };
        pairs.iter().map(setting).collect()
    }

    /// Returns the keys that differ, and the four messages.
    fn run(
        sessions: &Sessions,
        caller: &[SharedSetting],
        callee: &[SharedSetting],
    ) -> (Vec<&'static str>, Vec<Bytes>) {
        let mut wire = Vec::new();
        let call = |method, request: Bytes| {
            let reply = Bytes::from(match method {
                BEGIN => sessions.begin(&decode(request.clone())?)?.encode_to_vec(),
                _ => sessions.compare(&decode(request.clone())?, callee)?.encode_to_vec(),
            });
            wire.extend([request, reply.clone()]);
            Ok(reply)
        };
        let keys = converse(caller, None, call).unwrap();
        (keys, wire)
    }

    #[test]
    fn only_keys_that_both_nodes_have_can_differ() {
        let caller = settings(&[("password", "old"), ("cluster", "moon"), ("later", "1")]);
        let callee = settings(&[("cluster", "moon"), ("earlier", "1"), ("password", "new")]);
        assert_eq!(run(&Sessions::default(), &caller, &callee).0, ["password"]);
    }

    #[test]
    fn a_recorded_comparison_confirms_no_guess_and_cannot_be_replayed() {
        let own = settings(&[("password", "swordfish")]);
        let sessions = Sessions::default();
        let [first, second] = [(); 2].map(|()| run(&sessions, &own, &own).1);
        let tags = |wire: &[Bytes]| decode::<Tags>(wire[2].clone()).unwrap();
        assert_ne!(tags(&first).tags, tags(&second).tags);
        assert!(!first.concat().windows(9).any(|bytes| bytes == b"swordfish"));
        for greeting in &first[..2] {
            let key =
                hmac::Key::new(hmac::HMAC_SHA256, &decode::<Greeting>(greeting.clone()).unwrap().public_key);
            assert!(hmac::verify(&key, &line(&own[0]), &tags(&first).tags[0]).is_err());
        }
        assert!(first[3].is_empty(), "the callee sends no tag");
        assert!(sessions.compare(&tags(&first), &own).is_err());
    }

    #[test]
    fn unfinished_comparisons_are_limited_and_a_weak_key_is_refused() {
        let sessions = Sessions::default();
        let greeting = |public_key| Greeting { public_key, loopback: None };
        let valid = greeting(KeyPair::generate().public);
        for _ in 0..=MAX_SESSIONS {
            sessions.begin(&valid).unwrap();
        }
        assert_eq!(sessions.0.lock(|all| all.len()), MAX_SESSIONS);
        for weak in [vec![0; 32], vec![9; 31]] {
            assert!(sessions.begin(&greeting(weak)).is_err());
        }
    }
}
