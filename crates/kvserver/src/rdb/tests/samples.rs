//! Files of other projects and servers, compared with what a real server found in them.
//!
//! They are not part of this project: the environment variable `MOON_DATA` is the folder with
//! `rdb/*/NAME.rdb` and `NAME.json`. Without it the test reports that it was skipped. A file
//! without JSON has data of a module, or a form that no release of Redis loads.

use std::path::Path;

use serde_json::{Value as Json, json};

use super::{Part, Value, parts};

#[test]
fn every_sample_holds_what_a_real_server_found() {
    let Some(data) = std::env::var_os("MOON_DATA") else {
        println!("skipped: MOON_DATA is not set");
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
                assert_eq!(sorted(found.iter().filter_map(described)), expected, "{name}");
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
        let value = if key["type"] == "string" { &key["value"] } else { &Json::Null };
        json!([key["db"], key["key"], key["type"], value, key["expires_at_ms"]])
    });
    sorted(keys.chain(json["libraries"].as_array().unwrap().iter().cloned()))
}

fn described(part: &Part) -> Option<Json> {
    match part {
        Part::Key { database, key, value, deadline } => {
            let (kind, value) = match value {
                Value::String(value) => ("string", text(value)),
                Value::Other("sorted set") => ("zset", Json::Null),
                Value::Other(kind) => (*kind, Json::Null),
            };
            Some(json!([database, text(key), kind, value, deadline]))
        }
        Part::Library(code) => Some(text(code)),
        Part::AofBase | Part::Slot => None,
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
