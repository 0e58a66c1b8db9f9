//! Files of other projects and servers, compared with what a real server found in them.
//!
//! They are not part of this project: the environment variable `MOON_DATA` is the folder with
//! `rdb/*/NAME.rdb` and `NAME.json`. Without it the test reports that it was skipped. A file
//! without JSON has data of a module, or a form that no release of Redis loads.

use std::path::Path;

use serde_json::{Value as Json, json};

use super::{Part, Value, parts};
use crate::value::record::{score, split_deadline};
use crate::value::stream::{Id, Stream};
use crate::value::{Collection, Kind};

#[test]
fn every_sample_holds_what_a_real_server_found() {
    let Some(data) = std::env::var_os("MOON_DATA") else {
        println!("skipped: needs the RDB files of other projects in the folder that MOON_DATA names");
        return;
    };
    let folders = Path::new(&data).join("rdb").read_dir().unwrap();
    let files = folders.filter_map(|folder| folder.unwrap().path().read_dir().ok()).flatten();
    let mut count = 0;
    for path in files.map(|file| file.unwrap().path()).filter(|path| path.extension() == Some("rdb".as_ref()))
    {
        let name = path.display();
        match (parts(&std::fs::read(&path).unwrap()), std::fs::read(path.with_extension("json"))) {
            (Ok(found), Ok(json)) => {
                let expected = expected(&serde_json::from_slice(&json).unwrap());
                let found = sorted(found.iter().filter_map(described));
                assert_eq!(found.len(), expected.len(), "{name}");
                for (found, expected) in found.iter().zip(&expected) {
                    assert!(found == expected, "{name}:\n{found:.900}\n{expected:.900}");
                }
            }
            (Ok(_), Err(_)) => {}
            (Err(error), json) => {
                assert!(json.is_err() && error.contains("release candidate"), "{name}: {error}")
            }
        }
        count += 1;
    }
    assert!(count > 0, "MOON_DATA has no RDB files");
    println!("{count} files");
}

fn expected(json: &Json) -> Vec<String> {
    let keys = json["keys"].as_array().unwrap().iter().map(|key| {
        let elements = key["value"].as_array().into_iter().flatten().cloned();
        let value = match key["type"].as_str().unwrap() {
            "hash" => json!([
                sorted(elements),
                sorted(key["field_expires_at_ms"].as_array().into_iter().flatten().cloned())
            ]),
            "set" => json!(sorted(elements)),
            "zset" => elements
                .map(|it| json!([it[0], (it[1].as_str().unwrap().parse::<f64>().unwrap() + 0.0).to_string()]))
                .collect(),
            // One file has a wrong count of its entries, which Redis repeats. Here they are
            // counted.
            "stream" => {
                let mut stream = key["value"].clone();
                stream["length"] = json!(stream["entries"].as_array().unwrap().len());
                stream
            }
            _ => key["value"].clone(),
        };
        json!([key["db"], key["key"], key["type"], value, key["expires_at_ms"]])
    });
    sorted(keys.chain(json["libraries"].as_array().unwrap().iter().cloned()))
}

fn described(part: &Part) -> Option<Json> {
    match part {
        Part::Key { database, key, value, deadline } => {
            let value = value.as_ref().unwrap();
            let contents = if let Value::Collection(collection) = value {
                contents(collection)
            } else {
                text(&value.string()?)
            };
            Some(json!([database, text(key), value.type_name(), contents, deadline]))
        }
        Part::Library(code) => Some(text(code)),
        Part::AofBase | Part::Slot => None,
    }
}

fn contents(collection: &Collection) -> Json {
    let records = collection.iter();
    let stream = Stream(collection);
    match collection.kind() {
        Kind::List => records.map(|(element, _)| text(element)).collect(),
        Kind::Set => json!(sorted(records.map(|(member, _)| text(member)))),
        Kind::SortedSet => {
            records.map(|(member, own)| json!([text(member), score(own).to_string()])).collect()
        }
        Kind::Hash => {
            let fields = || collection.iter().map(|(field, value)| (text(field), split_deadline(value)));
            let deadlines = fields().filter(|(_, own)| own.0 > 0).map(|(field, own)| json!([field, own.0]));
            json!([sorted(fields().map(|(field, own)| json!([field, text(own.1)]))), sorted(deadlines)])
        }
        _ => {
            let entries = stream.entries(Id::ZERO, Id::MAX, false);
            let entries = entries.map(|(id, pairs)| {
                json!([id.to_string(), Json::from_iter(pairs.flat_map(<[_; 2]>::from).map(text))])
            });
            let groups = stream.groups().map(|(name, group)| {
                let pending = stream.ids(stream.pending_ranks(name, None, Id::ZERO, Id::MAX)).map(|id| {
                    let own = stream.pending(name, id).unwrap();
                    json!([id.to_string(), text(&own.consumer), own.delivered, own.deliveries])
                });
                let consumers = Json::from_iter(stream.consumers(name).map(|(name, _)| text(name)));
                let name = text(name);
                let last = group.last_delivered.to_string();
                json!({"name": name, "last_delivered_id": last, "pending": Json::from_iter(pending), "consumers": consumers})
            });
            let length = stream.len();
            let last = stream.facts().last.to_string();
            json!({"length": length, "last_id": last, "entries": Json::from_iter(entries), "groups": Json::from_iter(groups)})
        }
    }
}

fn sorted(items: impl Iterator<Item = Json>) -> Vec<String> {
    let mut lines: Vec<String> = items.map(|item| item.to_string()).collect();
    lines.sort_unstable();
    lines
}

/// Bytes as the JSON files have them.
fn text(bytes: &[u8]) -> Json {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    if let Ok(text) = std::str::from_utf8(bytes) {
        return text.into();
    }
    let digits = bytes.chunks(3).flat_map(|three| {
        let bits = (0..3).fold(0, |bits, at| bits << 8 | usize::from(*three.get(at).unwrap_or(&0)));
        (0..4).map(
            move |at| if at <= three.len() { char::from(DIGITS[bits >> (18 - 6 * at) & 63]) } else { '=' },
        )
    });
    json!({ "base64": digits.collect::<String>() })
}
