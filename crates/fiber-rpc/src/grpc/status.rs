//! A [`Status`] as the trailers of gRPC.
//!
//! gRPC has fewer codes, and cannot say that a call was not executed. Trailers that begin with
//! `fiber-rpc-` carry the rest. Other clients see them as metadata.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};

use crate::status::{Code, Status};

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// The native number of the code, if gRPC's number stands for another one.
const CODE: HeaderName = HeaderName::from_static("fiber-rpc-code");
const NOT_EXECUTED: HeaderName = HeaderName::from_static("fiber-rpc-not-executed");
const LEADER: HeaderName = HeaderName::from_static("fiber-rpc-leader");

/// The ASCII characters of a message that are escaped.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The codes by their numbers in gRPC.
const CODES: [Code; 17] = [
    Code::Ok,
    Code::Cancelled,
    Code::Application,
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::NotFound,
    Code::AlreadyExists,
    Code::PermissionDenied,
    Code::Overloaded,
    Code::FailedPrecondition,
    Code::Aborted,
    Code::OutOfRange,
    Code::UnknownMethod,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
    Code::Unauthenticated,
];

/// Returns gRPC's number for a code.
pub(crate) fn number(code: Code) -> usize {
    let code =
        if matches!(code, Code::UnknownService | Code::Incompatible) { Code::UnknownMethod } else { code };
    CODES.iter().position(|known| *known == code).expect("every other code is in the table")
}

/// Adds the status of a call that has succeeded.
pub(crate) fn write_ok(trailers: &mut HeaderMap) {
    trailers.insert(STATUS, HeaderValue::from_static("0"));
}

/// Adds the status of a call that has failed. Clients of other libraries see `shown` as its code.
pub(crate) fn write(status: &Status, shown: Code, trailers: &mut HeaderMap) {
    // HTTP/2 forbids spaces at the ends of a value.
    let escaped = |text: &[u8]| {
        let text = percent_encode(text, ESCAPED).to_string();
        let text = if text.trim() == text { text } else { text.replace(' ', "%20") };
        HeaderValue::try_from(text).expect("escaped text is printable ASCII")
    };
    let number = number(shown);
    trailers.insert(STATUS, number.into());
    trailers.insert(MESSAGE, escaped(status.wire_message()));
    if CODES[number] != status.code() {
        trailers.insert(CODE, status.code().to_wire().into());
    }
    if status.is_not_started() {
        trailers.insert(NOT_EXECUTED, HeaderValue::from_static("1"));
    }
    if let Some(leader) = status.wire_leader() {
        trailers.insert(LEADER, escaped(&leader.value));
    }
}

/// Returns the result that trailers state; `None` if they have no status.
pub(crate) fn read(trailers: &HeaderMap) -> Option<Result<(), Status>> {
    let number = |name| trailers.get(name)?.to_str().ok()?.parse::<u32>().ok();
    let text = |name| Some(percent_decode(trailers.get(name)?.as_bytes()).decode_utf8_lossy().into_owned());
    let code = CODES.get(number(STATUS)? as usize).copied().unwrap_or(Code::Application);
    if code == Code::Ok {
        return Some(Ok(()));
    }
    let code = number(CODE).map(Code::from_wire).filter(|code| *code != Code::Ok).unwrap_or(code);
    let make = if trailers.contains_key(NOT_EXECUTED) { Status::refusal } else { Status::new };
    let status = make(code, text(MESSAGE).unwrap_or_default());
    Some(Err(text(LEADER).into_iter().fold(status, Status::with_leader)))
}

/// Returns the status of a response that is not gRPC, such as the error page of a proxy.
pub(crate) fn of_http(http: StatusCode) -> Status {
    let code = match http.as_u16() {
        400 | 431 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::UnknownMethod,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Application,
    };
    Status::new(code, format!("the answer is not gRPC, and has the HTTP status {http}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_survives_the_wire() {
        for code in (1..100).map(Code::from_wire) {
            let refusal = Status::not_executed(code, " 100 %\r\n é ").with_leader("db:1");
            for status in [Status::new(code, ""), refusal] {
                let mut trailers = HeaderMap::new();
                write(&status, code, &mut trailers);
                assert_eq!(read(&trailers), Some(Err(status)));
            }
        }
    }
}
