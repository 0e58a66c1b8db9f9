//! `KvDrift`: a node asks another one which of their settings differ. No value is sent.
//!
//! A question is the private equality test of Huberman, Franklin and Hogg, in the group
//! ristretto255. `P` and `Q` are hashes of the two sides' values into that group. The secret
//! scalars `a` and `b` serve one question only:
//!
//! ```text
//!   caller                           callee
//!   keys, a·P              ──►
//!                          ◄──       b·Q, b·(a·P)
//!   equal if a·(b·Q) = b·(a·P)
//! ```
//!
//! `a·P` is a random point, so a process that poses as a member learns nothing. A stranger that
//! calls learns whether one guess is right, as from a login. Neither they nor a recording of the
//! traffic can test passwords offline.
//!
//! A question takes four multiplications. So the first one covers all keys, and only a difference
//! leads to a second call with a question for each key.

use std::time::Instant;

use bytes::Bytes;
use curve25519_dalek::ristretto::{CompressedRistretto, RistrettoPoint};
use curve25519_dalek::scalar::Scalar;
use fiber_rpc::{CallError, Channel, Status};
use kv_config::equal::SharedSetting;
use kv_protocol::secret::random_bytes;
use prost::Message;
use ring::digest::{Context, SHA512};

pub(super) const SERVICE: &str = "moon.kv.KvDrift";
pub(super) const COMPARE: &str = "Compare";

/// The most questions of a call, and keys of a question. A call with more is refused.
const MAX_KEYS: usize = 64;

/// The request of `Compare`.
#[derive(Message)]
pub(super) struct Questions {
    #[prost(message, repeated, tag = "1")]
    questions: Vec<Question>,
    /// Set by a member of the callee's shard that listens on loopback: no node can ask it.
    #[prost(message, optional, tag = "2")]
    pub(super) loopback: Option<Loopback>,
}

#[derive(Message)]
struct Question {
    #[prost(string, repeated, tag = "1")]
    keys: Vec<String>,
    /// `a·P`.
    #[prost(bytes = "vec", tag = "2")]
    blinded: Vec<u8>,
}

#[derive(Clone, Message)]
pub(super) struct Loopback {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    /// The address of its peer port.
    #[prost(string, tag = "2")]
    pub(super) address: String,
}

/// The reply of `Compare`.
#[derive(Message)]
pub(super) struct Answers {
    /// One for each question.
    #[prost(message, repeated, tag = "1")]
    answers: Vec<Answer>,
}

/// It is empty if the callee's release lacks one of the keys.
#[derive(Message)]
struct Answer {
    /// `b·Q`.
    #[prost(bytes = "vec", tag = "1")]
    blinded: Vec<u8>,
    /// `b·(a·P)`.
    #[prost(bytes = "vec", tag = "2")]
    product: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Equal,
    Different,
    UnknownKey,
}

/// Returns the keys of `own` for which the node at `channel` has another value. A key that only one
/// of the two releases has does not differ.
pub(super) fn compare(
    channel: &Channel,
    own: &[SharedSetting],
    loopback: Option<&Loopback>,
    deadline: Instant,
) -> Result<Vec<&'static str>, CallError> {
    converse(own, loopback, |request| channel.call(SERVICE, COMPARE, request, deadline))
}

fn converse(
    own: &[SharedSetting],
    loopback: Option<&Loopback>,
    mut call: impl FnMut(Bytes) -> Result<Bytes, CallError>,
) -> Result<Vec<&'static str>, CallError> {
    let mut ask = |groups: &[&[SharedSetting]]| -> Result<Vec<Outcome>, CallError> {
        let (scalars, questions): (Vec<_>, _) = groups.iter().map(|group| question(group)).unzip();
        let request = Questions { questions, loopback: loopback.cloned() };
        let Answers { answers } = decode(call(request.encode_to_vec().into())?)?;
        if answers.len() != scalars.len() {
            return Err(Status::invalid_argument("the comparison lacks answers").into());
        }
        let outcomes = scalars.iter().zip(&answers).map(|(scalar, answer)| outcome(scalar, answer));
        Ok(outcomes.collect::<Result<_, _>>()?)
    };
    if ask(&[own])? == [Outcome::Equal] {
        return Ok(Vec::new());
    }
    let outcomes = ask(&Vec::from_iter(own.chunks(1)))?;
    let differing = own.iter().zip(outcomes).filter(|(_, outcome)| *outcome == Outcome::Different);
    Ok(differing.map(|(setting, _)| setting.key).collect())
}

fn question(settings: &[SharedSetting]) -> (Scalar, Question) {
    let scalar = random_scalar();
    let keys = settings.iter().map(|setting| setting.key.to_owned()).collect();
    (scalar, Question { keys, blinded: bytes_of(scalar * hash(settings)) })
}

fn outcome(scalar: &Scalar, answer: &Answer) -> Result<Outcome, Status> {
    if answer.blinded.is_empty() {
        return Ok(Outcome::UnknownKey);
    }
    let is_equal = bytes_of(scalar * point_of(&answer.blinded)?) == answer.product;
    Ok(if is_equal { Outcome::Equal } else { Outcome::Different })
}

/// The callee's side.
pub(super) fn answer(request: &Questions, own: &[SharedSetting]) -> Result<Answers, Status> {
    let Questions { questions, .. } = request;
    if questions.len() > MAX_KEYS || questions.iter().any(|question| question.keys.len() > MAX_KEYS) {
        return Err(Status::invalid_argument(format!("a comparison has at most {MAX_KEYS} keys")));
    }
    let answer = |question: &Question| {
        let settings = question.keys.iter().map(|key| own.iter().find(|setting| setting.key == key));
        let Some(settings) = settings.collect::<Option<Vec<_>>>() else { return Ok(Answer::default()) };
        let scalar = random_scalar();
        let product = bytes_of(scalar * point_of(&question.blinded)?);
        Ok(Answer { blinded: bytes_of(scalar * hash(settings)), product })
    };
    Ok(Answers { answers: questions.iter().map(answer).collect::<Result<_, Status>>()? })
}

/// Maps settings to a point whose discrete logarithm is unknown.
fn hash<'a>(settings: impl IntoIterator<Item = &'a SharedSetting>) -> RistrettoPoint {
    let mut context = Context::new(&SHA512);
    context.update(SERVICE.as_bytes());
    for part in settings.into_iter().flat_map(|setting| [setting.key, &setting.value]) {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part.as_bytes());
    }
    RistrettoPoint::from_uniform_bytes(context.finish().as_ref().try_into().expect("SHA-512 has 64 bytes"))
}

fn random_scalar() -> Scalar {
    Scalar::from_bytes_mod_order(random_bytes())
}

fn bytes_of(point: RistrettoPoint) -> Vec<u8> {
    point.compress().as_bytes().to_vec()
}

/// Refuses the neutral element, with which any two values would be equal.
fn point_of(bytes: &[u8]) -> Result<RistrettoPoint, Status> {
    let point = CompressedRistretto::from_slice(bytes).ok().and_then(|it| it.decompress());
    point
        .filter(|point| *point != RistrettoPoint::default())
        .ok_or_else(|| Status::invalid_argument("a point is not a generator of ristretto255"))
}

pub(super) fn decode<T: Message + Default>(payload: Bytes) -> Result<T, Status> {
    T::decode(payload).map_err(|error| Status::invalid_argument(error.to_string()))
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

    fn request(questions: Vec<Question>) -> Questions {
        Questions { questions, loopback: None }
    }

    /// Returns the keys that differ, and the number of calls.
    fn run(caller: &[SharedSetting], callee: &[SharedSetting]) -> (Vec<&'static str>, usize) {
        let mut calls = 0;
        let call = |request| {
            calls += 1;
            Ok(answer(&decode(request)?, callee)?.encode_to_vec().into())
        };
        let keys = converse(caller, None, call).unwrap();
        (keys, calls)
    }

    #[test]
    fn only_keys_that_both_nodes_have_can_differ() {
        let caller = settings(&[("password", "old"), ("cluster", "moon"), ("later", "1")]);
        let callee = settings(&[("cluster", "moon"), ("earlier", "1"), ("password", "new")]);
        assert_eq!(run(&caller, &callee), (vec!["password"], 2));
    }

    #[test]
    fn equal_settings_take_one_call() {
        let own = settings(&[("password", "swordfish"), ("cluster", "moon")]);
        assert_eq!(run(&own, &own), (vec![], 1));
    }

    #[test]
    fn each_question_and_each_answer_has_a_secret_of_its_own() {
        let own = settings(&[("password", "swordfish")]);
        let [first, second] = [(); 2].map(|()| question(&own).1);
        let repeated = Question { keys: first.keys.clone(), blinded: first.blinded.clone() };
        let mut points = vec![bytes_of(hash(&own)), first.blinded.clone(), second.blinded];
        for Answer { blinded, product } in answer(&request(vec![first, repeated]), &own).unwrap().answers {
            points.extend([blinded, product]);
        }
        points.sort_unstable();
        points.dedup();
        assert_eq!(points.len(), 7);
    }

    #[test]
    fn questions_are_limited_and_a_weak_point_is_refused() {
        let own = settings(&[("password", "swordfish")]);
        let many = |count| request((0..count).map(|_| question(&own).1).collect());
        assert!(answer(&many(MAX_KEYS), &own).is_ok());
        assert!(answer(&many(MAX_KEYS + 1), &own).is_err());
        for weak in [vec![0; 32], vec![255; 32], vec![9; 31]] {
            let forged = Answer { blinded: weak.clone(), product: weak.clone() };
            assert!(outcome(&random_scalar(), &forged).is_err());
            let question = Question { blinded: weak, ..question(&own).1 };
            assert!(answer(&request(vec![question]), &own).is_err());
        }
    }
}
