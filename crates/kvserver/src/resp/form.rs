//! Types of RESP3 for replies of the state machine.
//!
//! The state machine has the types of RESP2: its maps and sets are arrays. A connection that speaks
//! RESP3 gets the types of Redis. Client libraries rely on them: they read a map by its keys.

use super::encode::{Output, Version};
use super::reply::encode_reply;
use crate::acl::Words;
use crate::command::Reply;

/// What an array, or a string, is under RESP3.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// The same as under RESP2.
    Plain,
    /// A longer text for a person.
    Text,
    Set,
    /// An array whose elements have this form.
    Each(&'static Form),
    /// A map. Values of these fields have forms of their own.
    Map(&'static [(&'static str, Form)]),
}

const FUNCTION: Form = Form::Map(&[("flags", Form::Set)]);
const LIBRARY: Form = Form::Map(&[("functions", Form::Each(&FUNCTION))]);
const ENGINES: Form = Form::Map(&[("LUA", Form::Map(&[]))]);

impl Form {
    /// That of the reply to a request.
    pub(super) fn of(command: &str, words: &impl Words) -> Form {
        let is =
            |subcommand: &str| words.count() > 1 && words.word(1).eq_ignore_ascii_case(subcommand.as_bytes());
        match command {
            // Without IDX the reply is a string or a number.
            "lcs" => Form::Map(&[]),
            "function" if is("list") => Form::Each(&LIBRARY),
            "function" if is("stats") => Form::Map(&[("engines", ENGINES)]),
            "memory" if is("doctor") => Form::Text,
            _ => Form::Plain,
        }
    }

    /// Appends a reply of this form.
    pub(super) fn encode(self, out: &mut Output, version: Version, reply: &Reply) {
        match (self, reply) {
            (Form::Text, Reply::Bulk(text)) => out.verbatim(&String::from_utf8_lossy(text), version),
            (Form::Set, Reply::Array(members)) => {
                out.set(members.len(), version);
                members.iter().for_each(|member| encode_reply(out, version, member));
            }
            (Form::Each(form), Reply::Array(elements)) => {
                out.array(elements.len());
                elements.iter().for_each(|element| form.encode(out, version, element));
            }
            (Form::Map(fields), Reply::Array(pairs)) => {
                out.map(pairs.len() / 2, version);
                for pair in pairs.chunks_exact(2) {
                    let is_key = |field: &&(&str, Form)| match &pair[0] {
                        Reply::Bulk(key) => key == field.0,
                        _ => false,
                    };
                    let form = fields.iter().find(is_key).map_or(Form::Plain, |(_, form)| *form);
                    encode_reply(out, version, &pair[0]);
                    form.encode(out, version, &pair[1]);
                }
            }
            _ => encode_reply(out, version, reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn encoded(version: Version, request: &str, reply: &Reply) -> String {
        let words: Vec<Bytes> =
            request.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let mut out = Output::new();
        Form::of(&request.split(' ').next().unwrap().to_lowercase(), &&words[..])
            .encode(&mut out, version, reply);
        let mut bytes = Vec::new();
        out.send(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn maps_and_sets_of_the_state_machine_are_those_of_resp3() {
        let text = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
        let array = |parts: &[Reply]| Reply::Array(parts.to_vec());
        let function = array(&[text("name"), text("f"), text("flags"), array(&[text("no-writes")])]);
        let library = array(&[text("library_name"), text("l"), text("functions"), array(&[function])]);
        let list = array(&[library]);
        assert_eq!(
            encoded(Version::Three, "FUNCTION LIST", &list),
            "*1 %2 $12 library_name $1 l $9 functions *1 %2 $4 name $1 f $5 flags ~1 $9 no-writes "
        );
        assert_eq!(
            encoded(Version::Two, "FUNCTION LIST", &list),
            "*1 *4 $12 library_name $1 l $9 functions *1 *4 $4 name $1 f $5 flags *1 $9 no-writes "
        );
        let matches = array(&[text("matches"), array(&[]), text("len"), Reply::Integer(0)]);
        assert_eq!(encoded(Version::Three, "LCS a b IDX", &matches), "%2 $7 matches *0 $3 len :0 ");
        assert_eq!(encoded(Version::Three, "LCS a b", &text("x")), "$1 x ");
        assert_eq!(encoded(Version::Three, "MGET a", &array(&[text("x"), Reply::Null])), "*2 $1 x _ ");
    }
}
