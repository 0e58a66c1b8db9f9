//! The test service, as gRPC's client expects it.

use std::time::Duration;

use fiber_rpc::typed::{TypedIncoming, TypedOutgoing};
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::time;

use crate::testing::{
    EchoStatus, Empty, SimpleRequest, SimpleResponse, StreamingInputCallRequest, StreamingInputCallResponse,
    StreamingOutputCallRequest, StreamingOutputCallResponse, TestService,
};
use crate::{ECHO_HEADER, ECHO_TRAILER, payload};

type Requests = TypedIncoming<StreamingOutputCallRequest>;
type Responses = TypedOutgoing<StreamingOutputCallResponse>;

pub struct Tests;

impl TestService for Tests {
    fn empty_call(&self, _: &CallContext, _: Empty) -> Result<Empty, Status> {
        Ok(Empty {})
    }

    fn unary_call(&self, cx: &CallContext, request: SimpleRequest) -> Result<SimpleResponse, Status> {
        echo_metadata(cx);
        echo_status(request.response_status)?;
        let server_id = std::process::id().to_string();
        Ok(SimpleResponse { payload: payload(request.response_size), server_id, ..Default::default() })
    }

    fn streaming_output_call(
        &self,
        _: &CallContext,
        request: StreamingOutputCallRequest,
        responses: Responses,
    ) -> Result<(), Status> {
        respond(request, &responses)
    }

    fn streaming_input_call(
        &self,
        _: &CallContext,
        mut requests: TypedIncoming<StreamingInputCallRequest>,
    ) -> Result<StreamingInputCallResponse, Status> {
        let mut aggregated_payload_size = 0;
        while let Some(request) = requests.recv()? {
            aggregated_payload_size += request.payload.map_or(0, |payload| payload.body.len() as i32);
        }
        Ok(StreamingInputCallResponse { aggregated_payload_size })
    }

    fn full_duplex_call(
        &self,
        cx: &CallContext,
        mut requests: Requests,
        responses: Responses,
    ) -> Result<(), Status> {
        echo_metadata(cx);
        while let Some(request) = requests.recv()? {
            respond(request, &responses)?;
        }
        Ok(())
    }

    fn unimplemented_call(&self, _: &CallContext, _: Empty) -> Result<Empty, Status> {
        Err(Status::unknown_method("grpc.testing.TestService", "UnimplementedCall"))
    }

    // No case calls the last two.
    fn half_duplex_call(&self, _: &CallContext, _: Requests, _: Responses) -> Result<(), Status> {
        Err(Status::unknown_method("grpc.testing.TestService", "HalfDuplexCall"))
    }

    fn cacheable_unary_call(&self, _: &CallContext, _: SimpleRequest) -> Result<SimpleResponse, Status> {
        Err(Status::unknown_method("grpc.testing.TestService", "CacheableUnaryCall"))
    }
}

fn respond(request: StreamingOutputCallRequest, responses: &Responses) -> Result<(), Status> {
    echo_status(request.response_status)?;
    request.response_parameters.iter().try_for_each(|wanted| {
        time::sleep(Duration::from_micros(wanted.interval_us as u64));
        responses.send(&StreamingOutputCallResponse { payload: payload(wanted.size), ..Default::default() })
    })
}

fn echo_metadata(cx: &CallContext) {
    if let Some(value) = cx.metadata().get(ECHO_HEADER) {
        cx.reply_header(ECHO_HEADER, value.to_vec());
    }
    if let Some(value) = cx.metadata().get(ECHO_TRAILER) {
        cx.reply_metadata(ECHO_TRAILER, value.to_vec());
    }
}

fn echo_status(wanted: Option<EchoStatus>) -> Result<(), Status> {
    match wanted {
        None | Some(EchoStatus { code: 0, .. }) => Ok(()),
        Some(EchoStatus { code: 2, message }) => Err(Status::new(Code::Application, message)),
        Some(EchoStatus { code, .. }) => {
            Err(Status::invalid_argument(format!("no case asks for the code {code}")))
        }
    }
}
