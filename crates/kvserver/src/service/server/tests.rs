//! The size of replies.

use bytes::Bytes;
use kv_protocol::command::backend::answer_bytes;
use kv_protocol::command::{Error, Outcome, ReadOutcome, Response, encode_answers};
use kv_protocol::wire::requests::Answer;

use super::cut;

fn value(length: usize) -> Option<Bytes> {
    Some(Bytes::from(vec![b'v'; length]))
}

#[test]
fn replies_are_cut_to_the_frame_and_writes_stay_answered() {
    let written: Answer = Ok(Response::Written(Outcome::Length(5)));
    let read: Answer = Ok(Response::Read(ReadOutcome::Value(value(400))));
    let mut answers = vec![written.clone(), read.clone(), read.clone(), read.clone()];
    cut(&mut answers, 1_000);
    assert_eq!(answers, [written.clone(), read.clone(), read.clone()], "the last read can be asked again");

    let mut answers = vec![read.clone()];
    cut(&mut answers, 300);
    assert_eq!(answers, [], "the first answer needs a stream");

    let mut answers = vec![read.clone(), read.clone(), read.clone(), written.clone()];
    cut(&mut answers, 1_000);
    assert_eq!(answers[..2], [read.clone(), read]);
    assert!(matches!(&answers[2], Err(Error::Rejected { .. })), "{answers:?}");
    assert_eq!(answers[3], written);
}

#[test]
fn the_weight_of_an_answer_is_not_below_its_bytes() {
    let values = ReadOutcome::Values(vec![value(10), None, value(70_000)]);
    let answers: Vec<Answer> = vec![
        Ok(Response::Read(ReadOutcome::Value(value(300)))),
        Ok(Response::Read(values)),
        Ok(Response::Written(Outcome::Swapped { swapped: false, current: value(5_000) })),
        Ok(Response::Written(Outcome::Integer(i64::MIN))),
    ];
    let weight: usize = answers.iter().map(answer_bytes).sum();
    assert!(encode_answers(&answers).len() <= weight, "{weight}");
}
