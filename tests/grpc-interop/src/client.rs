//! The cases of gRPC's client, made with generated stubs. A case that fails returns an error, or
//! panics.

use std::time::Duration;

use fiber_rpc::{
    CallError, CallOptions, Caller, Channel, ChannelConfig, Code, Metadata, Request, Status, Target, Unknown,
};
use prost::Message;

use crate::testing::{
    EchoStatus, Empty, Payload, ResponseParameters, SimpleRequest, StreamingInputCallRequest,
    StreamingOutputCallRequest, TestServiceClient, UnimplementedServiceClient,
};
use crate::{ECHO_HEADER, ECHO_TRAILER, Outcome, payload};

/// The sizes of the messages of streams: those sent, and those asked for.
const SENT: [i32; 4] = [27_182, 8, 1_828, 45_904];
const ASKED: [i32; 4] = [31_415, 9, 2_653, 58_979];

pub fn run(case: &str, target: &Target, config: &ChannelConfig) -> Outcome {
    let connect = || Channel::to(target.clone(), config.clone());
    let channel = connect();
    let client = &TestServiceClient::new(channel.clone());
    match case {
        "empty_unary" => drop(client.empty_call(&Empty {}, patient())?),
        "large_unary" => large_unary(client)?,
        "client_streaming" => {
            let upload = client.streaming_input_call(patient())?;
            for size in SENT {
                upload.send(&StreamingInputCallRequest { payload: payload(size), ..Default::default() })?;
            }
            assert_eq!(upload.finish()?.aggregated_payload_size, SENT.iter().sum());
        }
        "server_streaming" => {
            let responses = client.streaming_output_call(&asking(0, &ASKED), patient())?;
            let sizes = responses.map(|response| response.map(|it| size(it.payload)));
            assert_eq!(sizes.collect::<Result<Vec<_>, _>>()?, ASKED);
        }
        "ping_pong" => drop(ping_pong(client, SENT.len(), patient())?),
        "empty_stream" => drop(ping_pong(client, 0, patient())?),
        "timeout_on_sleeping_server" => {
            channel.ping(patient().deadline)?;
            let (sender, mut receiver) =
                client.full_duplex_call(CallOptions::within(Duration::from_millis(100)))?;
            let ended = sender.send(&asking(SENT[0], &[])).and_then(|()| receiver.recv());
            assert!(ended.as_ref().is_err_and(CallError::is_deadline), "{ended:?}");
        }
        "cancel_after_begin" => cancel_after(client, 0)?,
        "cancel_after_first_response" => cancel_after(client, 1)?,
        "status_code_and_message" => echoed_status(client, "a plain message")?,
        "special_status_message" => echoed_status(client, "\t\n100 % of ☺ and 😈 \r\n")?,
        "custom_metadata" => {
            let sent = [(ECHO_HEADER, &b"text"[..]), (ECHO_TRAILER, b"\xab\0\xab")];
            let options =
                sent.iter().fold(patient(), |options, (name, value)| options.metadata(*name, *value));
            // A generated unary call returns only the message.
            let request = SimpleRequest { response_size: 1, ..Default::default() }.encode_to_vec();
            let reply = channel.unary(Request::new(
                "grpc.testing.TestService",
                "UnaryCall",
                request,
                options.clone(),
            ))?;
            for metadata in [reply.metadata, ping_pong(client, 1, options)?] {
                assert!(sent.iter().all(|(name, value)| metadata.get(name) == Some(value)), "{metadata:?}");
            }
        }
        "unimplemented_method" => assert_unimplemented(client.unimplemented_call(&Empty {}, patient())),
        "unimplemented_service" => {
            assert_unimplemented(
                UnimplementedServiceClient::new(channel).unimplemented_call(&Empty {}, patient()),
            );
        }
        "pick_first_unary" => {
            (0..100).try_for_each(|_| client.empty_call(&Empty {}, patient()).map(drop))?;
            assert_eq!((channel.stats().connects, channel.peer().ip().to_string()), (1, "127.0.0.1".into()));
        }
        "rpc_soak" => (0..10).try_for_each(|_| large_unary(client))?,
        "channel_soak" => (0..10).try_for_each(|_| large_unary(&TestServiceClient::new(connect())))?,
        _ => return Err(format!("there is no case {case}").into()),
    }
    Ok(())
}

fn patient() -> CallOptions {
    CallOptions::within(Duration::from_secs(30))
}

fn size(payload: Option<Payload>) -> i32 {
    payload.map_or(0, |payload| payload.body.len() as i32)
}

/// Makes a request of `sent` bytes that asks for one response of each size.
fn asking(sent: i32, sizes: &[i32]) -> StreamingOutputCallRequest {
    let response_parameters =
        sizes.iter().map(|&size| ResponseParameters { size, ..Default::default() }).collect();
    StreamingOutputCallRequest { response_parameters, payload: payload(sent), ..Default::default() }
}

fn large_unary(client: &TestServiceClient) -> Outcome {
    let request = SimpleRequest { response_size: 314_159, payload: payload(271_828), ..Default::default() };
    assert_eq!(size(client.unary_call(&request, patient())?.payload), 314_159);
    Ok(())
}

/// Returns the metadata of the response.
fn ping_pong(client: &TestServiceClient, rounds: usize, options: CallOptions) -> Result<Metadata, CallError> {
    let (sender, mut receiver) = client.full_duplex_call(options)?;
    for (sent, asked) in SENT.into_iter().zip(ASKED).take(rounds) {
        sender.send(&asking(sent, &[asked]))?;
        assert_eq!(receiver.recv()?.map(|response| size(response.payload)), Some(asked));
    }
    sender.finish()?;
    assert_eq!(receiver.recv()?, None);
    Ok(receiver.trailers())
}

fn cancel_after(client: &TestServiceClient, responses: usize) -> Outcome {
    let (sender, mut receiver) = client.full_duplex_call(patient())?;
    // The stream is open at the server when a later call is answered.
    client.empty_call(&Empty {}, patient())?;
    for _ in 0..responses {
        sender.send(&asking(SENT[0], &ASKED[..1]))?;
        assert!(receiver.recv()?.is_some());
    }
    drop(sender);
    let ended = receiver.recv();
    assert!(matches!(ended, Err(CallError::OutcomeUnknown { reason: Unknown::Cancelled, .. })), "{ended:?}");
    large_unary(client)
}

fn echoed_status(client: &TestServiceClient, text: &'static str) -> Outcome {
    let response_status = Some(EchoStatus { code: 2, message: text.to_owned() });
    let expected = Some(CallError::Remote(Status::new(Code::Application, text)));
    let request = SimpleRequest { response_status: response_status.clone(), ..Default::default() };
    assert_eq!(client.unary_call(&request, patient()).err(), expected);
    let (sender, mut receiver) = client.full_duplex_call(patient())?;
    sender.send(&StreamingOutputCallRequest { response_status, ..Default::default() })?;
    assert_eq!(receiver.recv().err(), expected);
    Ok(())
}

fn assert_unimplemented(result: Result<Empty, CallError>) {
    let code = result.as_ref().err().and_then(CallError::status).map(Status::code);
    assert_eq!(code, Some(Code::UnknownMethod), "{result:?}");
}
