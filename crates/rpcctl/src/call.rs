//! `rpcctl ADDRESS call SERVICE.METHOD JSON ...`: calls a method with JSON and prints JSON, with
//! the schema from the server.
//!
//! ```text
//!  arguments, lines of standard input ──► feeder fiber ──► StreamSender
//!                        a line each ◄── this fiber ◄───── StreamReceiver
//! ```
//!
//! A method without streams is handled like a stream of one message each way, but sent as a plain
//! call.

use std::io::{BufRead, Read};
use std::sync::Arc;

use fiber_rpc::{Caller, ClientStream, Request, StreamSender};
use fiber_runtime::sync::Spin;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};

use crate::connection::Connection;
use crate::failure::Failure;
use crate::{output, schema};

/// Stands for standard input.
const INPUT: &str = "-";

pub(crate) fn call(connection: &Connection, name: &str, arguments: Vec<String>) -> Result<(), Failure> {
    let method = schema::method(connection, name)?;
    if method.is_client_streaming() {
        return stream(connection, &method, arguments);
    }
    let mut messages = Vec::new();
    for argument in &arguments {
        let text = if argument == INPUT { read_input()? } else { argument.clone() };
        parse(&method.input(), &text, &mut messages)?;
    }
    if arguments.is_empty() {
        messages.push(DynamicMessage::new(method.input()).encode_to_vec());
    }
    let Ok([message]) = <[Vec<u8>; 1]>::try_from(messages) else {
        let method = method.full_name().to_owned();
        return Err(Failure::Count { method, takes: "one JSON object" });
    };
    if method.is_server_streaming() {
        let ClientStream { sender, mut receiver, .. } = open(connection, &method)?;
        // The call may have ended already: the receiver returns how.
        if sender.send(message).is_ok() {
            let _ = sender.finish();
        }
        while let Some(message) = receiver.recv()? {
            print(&method.output(), &message)?;
        }
        return Ok(());
    }
    let reply = connection.channel().unary(request(connection, &method, message))?;
    print(&method.output(), &reply.payload)
}

fn request(connection: &Connection, method: &MethodDescriptor, message: Vec<u8>) -> Request {
    let service = method.parent_service().full_name().to_owned();
    Request::new(service, method.name().to_owned(), message, connection.options())
}

fn open(connection: &Connection, method: &MethodDescriptor) -> Result<ClientStream, Failure> {
    Ok(connection.channel().open(request(connection, method, Vec::new()))?)
}

/// Sends and receives at the same time, so that the user can answer to replies.
fn stream(connection: &Connection, method: &MethodDescriptor, arguments: Vec<String>) -> Result<(), Failure> {
    let ClientStream { sender, mut receiver, .. } = open(connection, method)?;
    let failed = Arc::new(Spin::new(None));
    let feeder = {
        let (input, failed) = (method.input(), Arc::clone(&failed));
        move || {
            let outcome = feed(&sender, &input, &arguments);
            match outcome {
                Ok(()) => {
                    // The call may have ended already: the receiver returns how.
                    let _ = sender.finish();
                }
                // As above.
                Err(Failure::Call(_)) => {}
                // Dropping the sender ends the call, so the reason must be stored before.
                Err(failure) => failed.lock(|failed| *failed = Some(failure)),
            }
        }
    };
    // Not joined: it may still wait for standard input when the call has ended.
    fiber_runtime::spawn(feeder).detach();
    loop {
        match receiver.recv() {
            Ok(Some(message)) => print(&method.output(), &message)?,
            Ok(None) => return Ok(()),
            Err(error) => return Err(failed.lock(Option::take).unwrap_or(Failure::Call(error))),
        }
    }
}

fn feed(sender: &StreamSender, input: &MessageDescriptor, arguments: &[String]) -> Result<(), Failure> {
    let send = |text: &str| -> Result<(), Failure> {
        let mut messages = Vec::new();
        parse(input, text, &mut messages)?;
        for message in messages {
            sender.send(message)?;
        }
        Ok(())
    };
    for argument in arguments {
        if argument != INPUT {
            send(argument)?;
            continue;
        }
        while let Some(line) = read_line()? {
            if !line.trim().is_empty() {
                send(&line)?;
            }
        }
    }
    Ok(())
}

/// Reads standard input to its end. This may block for long, so it does not run on the worker.
fn read_input() -> Result<String, Failure> {
    fiber_runtime::offload(|| {
        let mut text = String::new();
        std::io::stdin().lock().read_to_string(&mut text).map(|_| without_mark(&text))
    })
    .map_err(Failure::Input)
}

/// Reads the next line of standard input; `None` at its end.
fn read_line() -> Result<Option<String>, Failure> {
    fiber_runtime::offload(|| {
        let mut line = String::new();
        std::io::stdin().lock().read_line(&mut line).map(|bytes| (bytes > 0).then(|| without_mark(&line)))
    })
    .map_err(Failure::Input)
}

/// Removes the byte-order mark that some editors write.
fn without_mark(text: &str) -> String {
    text.trim_start_matches('\u{feff}').to_owned()
}

/// Parses the JSON values in `text`, and encodes each as a message.
fn parse(message: &MessageDescriptor, text: &str, messages: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
    let failed = |source| Failure::Arguments { message: message.full_name().to_owned(), source };
    let mut json = serde_json::Deserializer::from_str(text);
    let before = messages.len();
    loop {
        // Only white space is left.
        if messages.len() > before && json.end().is_ok() {
            return Ok(());
        }
        let parsed = DynamicMessage::deserialize(message.clone(), &mut json).map_err(failed)?;
        messages.push(parsed.encode_to_vec());
    }
}

/// Writes a message as a line of JSON.
fn print(message: &MessageDescriptor, bytes: &[u8]) -> Result<(), Failure> {
    let unreadable = |cause: String| Failure::Reply { message: message.full_name().to_owned(), cause };
    let decoded =
        DynamicMessage::decode(message.clone(), bytes).map_err(|error| unreadable(error.to_string()))?;
    output::line(serde_json::to_string(&decoded).map_err(|error| unreadable(error.to_string()))?)
}
