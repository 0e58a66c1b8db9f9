//! Files of Redis, whole and damaged, and files made here.

mod samples;

use super::*;
use crate::value::record::{from_score, with_deadline};
use crate::value::stream::{Consumer, Facts, Group, Id, Pending, StreamEditor};
use crate::value::{Collection, Editor, Kind, Value};

/// Written by Redis 7.0.15, with a value of each type.
const OF_REDIS: &[u8] = include_bytes!("tests/redis-7.0.rdb");

fn parts(file: &[u8]) -> Result<Vec<Part>, String> {
    let mut reader = Reader::new(file).map_err(|error| error.to_string())?;
    let mut parts = Vec::new();
    while let Some(part) = reader.next().map_err(|error| error.to_string())? {
        parts.push(part);
    }
    Ok(parts)
}

fn key(database: u64, key: &[u8], value: Found, deadline: Option<u64>) -> Part {
    Part::Key { database, key: key.to_vec(), value, deadline }
}

fn string(value: &[u8]) -> Found {
    Ok(Value::String(value.to_vec().into()))
}

/// The names of the keys, each with its type.
fn types(parts: &[Part]) -> Vec<(&[u8], &str)> {
    let keys = parts
        .iter()
        .filter_map(|part| if let Part::Key { key, value, .. } = part { Some((key, value)) } else { None });
    keys.map(|(key, value)| (&key[..], value.as_ref().map_or_else(|name| *name, Value::type_name))).collect()
}

/// A value of each type, in each encoding that is written.
fn values() -> Vec<Value> {
    let filled = |kind, count: u64, value: fn(u64) -> Vec<u8>| {
        let mut collection = Collection::new(kind);
        (0..count)
            .for_each(|number| collection.extend([(format!("e{number}").as_bytes(), &value(number)[..])]));
        collection
    };
    let mut editor = Editor::new(Collection::new(Kind::Stream));
    let mut stream = StreamEditor(&mut editor);
    for number in 1..250 {
        stream.add(
            Id::new(number << 40, 300 - number),
            [(&b"field"[..], &vec![b'v'; number as usize * 40][..])],
        );
    }
    stream.set_facts(Facts { last: Id::MAX, last_deleted: Id::new(1, 1), added: 300 });
    stream.set_group(b"group", Group { last_delivered: Id::new(5, 5), read: None });
    stream.set_consumer(b"group", b"one", Consumer { seen: 7, active: 7 });
    stream.assign(
        b"group",
        Id::new(4, 4),
        &Pending { consumer: b"one".to_vec(), delivered: 6, deliveries: 2 },
    );
    let collections = [
        filled(Kind::List, 300, |_| Vec::new()),
        filled(Kind::Set, 3, |_| Vec::new()),
        filled(Kind::SortedSet, 200, |number| from_score(number as f64 / 3.0 - 9.0).to_vec()),
        filled(Kind::Hash, 3, |_| with_deadline(0, b"value").into_vec()),
        filled(Kind::Hash, 600, |number| with_deadline(number << 30, b"").into_vec()),
        editor.collection,
    ];
    collections.map(Value::Collection).into_iter().chain([Value::String("text".into())]).collect()
}

#[test]
fn a_payload_is_read_as_written_and_a_cut_one_is_refused() {
    for value in values() {
        let whole = payload::write(&value, &|| ());
        assert_eq!(payload::read(&whole, usize::MAX, &|_| true), Ok(value));
        let (body, version) = payload::open(&whole).unwrap();
        for end in (0..body.len().min(5000)).step_by(body.len() / 20 + 1) {
            let cut = payload::seal(body[..end].to_vec(), version);
            assert_eq!(payload::read(&cut, usize::MAX, &|_| true), Err("ERR Bad data format"));
        }
    }
}

/// A part without a checksum behind it.
fn file(header: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut file = [header, &parts.concat(), &[mark::END]].concat();
    if !header.starts_with(b"REDIS0002") {
        file.extend([0; 8]);
    }
    file
}

#[test]
fn a_file_of_redis_is_read() {
    let found = parts(OF_REDIS).unwrap();
    let code = b"#!lua name=lib\nredis.register_function(\"f\", function() return 1 end)";
    let expected = vec![
        Part::Library(code.to_vec()),
        key(0, b"int8", string(b"-7"), None),
        key(0, b"int16", string(b"-300"), None),
        key(0, b"int32", string(b"70000"), None),
        key(0, b"text", string(b"plain text"), None),
        key(0, b"binary", string(b"\0\xff\r\n"), None),
        key(0, b"long", string(&b"abcdefghij".repeat(200)), None),
        key(0, b"ends", string(b"later"), Some(32_503_680_000_000)),
        key(3, b"third", string(b"yes"), None),
        key(20, b"far", string(b"away"), None),
    ];
    let others = [
        ("list", "list"),
        ("intset", "set"),
        ("set", "set"),
        ("zset", "zset"),
        ("large-zset", "zset"),
        ("hash", "hash"),
        ("large-hash", "hash"),
        ("stream", "stream"),
    ];
    assert!(others.iter().all(|(name, kind)| types(&found).contains(&(name.as_bytes(), kind))));
    for part in &expected {
        assert!(found.contains(part), "{part:?} is missing");
    }
    assert_eq!(found.len(), expected.len() + others.len());
}

#[test]
fn a_cut_or_changed_file_is_refused() {
    for index in 0..OF_REDIS.len() {
        assert!(parts(&OF_REDIS[..index]).is_err(), "cut at {index}");
        let mut changed = OF_REDIS.to_vec();
        changed[index] ^= 4;
        assert!(parts(&changed).is_err(), "changed at {index}");
    }
    let cut = parts(&OF_REDIS[..300]).unwrap_err();
    assert!(cut.contains("it is cut: it ends at byte"), "{cut}");
    let longer = [OF_REDIS, b"*1\r\n$4\r\nPING\r\n"].concat();
    assert!(parts(&longer).unwrap_err().contains("append-only file"));
}

#[test]
fn earlier_and_later_forms_are_read() {
    let old = file(b"REDIS0002", &[&[mark::DATABASE, 1, mark::ENDS_AT, 10, 0, 0, 0, 0, 1, b'k', 1, b'v']]);
    assert_eq!(parts(&old), Ok(vec![key(1, b"k", string(b"v"), Some(10_000))]));

    let packed = |start: &[u8], body: &[u8]| [start, &[body.len() as u8], body].concat();
    let ziplist = [&[0; 10][..], &[0, 1, b'f', 3, 0xf2, 0xff]].concat();
    let listpack = [&[0; 6][..], &[0x81, b'f', 2, 0x81, b'v', 2, 5, 1, 0xff]].concat();
    let module = vec![7, 1, b'k', 0x81, 1, 2, 3, 4, 5, 6, 7, 8, 1, 9, 5, 1, b's', 3, 0, 0, 0, 0, 0];
    for (part, kind) in [
        (packed(&[9, 1, b'k'], &[1, 1, b'f', 1, 1, b'v', 0, 0xff]), "hash"),
        (packed(&[10, 1, b'k'], &ziplist), "list"),
        (packed(&[12, 1, b'k'], &ziplist), "zset"),
        (packed(&[13, 1, b'k'], &ziplist), "hash"),
        (packed(&[20, 1, b'k'], &listpack), "set"),
        (packed(&[14, 1, b'k', 1], &ziplist), "list"),
        ([vec![24, 1, b'k'], vec![0; 8], vec![1, 5, 1, b'f', 1, b'v']].concat(), "hash"),
        (packed(&[25, 1, b'k', 0, 0, 0, 0, 0, 0, 0, 0], &listpack), "hash"),
        (vec![22, 1, b'k', 1, 0, 1, b'f', 1, b'v'], "hash"),
        (packed(&[23, 1, b'k'], &listpack), "hash"),
        // No entries and no groups; one producer with one message.
        ([&[26, 1, b'k'][..], &[0; 10], &[9, 9, 1, 1, b'p', 1, 1, b'm', 1, 1, 1, 0]].concat(), "stream"),
        (vec![3, 1, b'k', 2, 1, b'a', 254, 1, b'b', 3, b'1', b'.', b'5'], "zset"),
        (module, "value of a module"),
    ] {
        let found = parts(&file(b"REDIS0012", &[&part, &[0, 1, b'n', 0]])).unwrap();
        assert_eq!(types(&found), [(&b"k"[..], kind), (b"n", "string")], "{part:?}");
    }
    let hash = [vec![22, 1, b'k', 1, 1, b'f', 1, b'v'], vec![255; 8]].concat();
    let valkey = file(b"VALKEY080", &[&hash, &[0, 1, b'n', 0]]);
    assert_eq!(parts(&valkey).unwrap().len(), 2);
}

#[test]
fn the_types_of_redis_8_8_are_named() {
    let found = parts(include_bytes!("tests/redis-8.8.rdb")).unwrap();
    let expected = [("arr", "array"), ("ins", "array"), ("s", "stream"), ("v", "value of a module")];
    for (name, kind) in expected {
        assert!(types(&found).contains(&(name.as_bytes(), kind)), "{name}: {found:?}");
    }
    assert_eq!(found.len(), expected.len());
}

#[test]
fn a_file_is_refused_for_a_record_and_never_for_its_version() {
    let plain: &[u8] = &[0, 1, b'k', 1, b'v'];
    let read = || key(0, b"k", string(b"v"), None);
    for header in [b"REDIS0013", b"REDIS9999", b"VALKEY081"] {
        assert_eq!(parts(&file(header, &[plain])), Ok(vec![read()]));
        let error = parts(&file(header, &[plain, &[99, 0x80]])).unwrap_err();
        assert_eq!(error, "at byte 15 it has a record of the type 99, which this program does not know");
    }
    assert!(parts(&file(b"VALKEY081", &[&[23, 1, b'k', 0]])).unwrap_err().contains("the type 23"));

    let metadata = [mark::KEY_METADATA, 1, b'n', b'a', b'm', b'e', 2, 7, 0];
    assert_eq!(parts(&file(b"REDIS0013", &[&metadata, &[mark::LAST_USE, 9], plain])), Ok(vec![read()]));
    let import = [mark::SLOT_IMPORT, 3, b'j', b'o', b'b', 1, 0, 9];
    assert_eq!(parts(&file(b"VALKEY080", &[&import, plain])), Ok(vec![Part::Slot, read()]));
}

#[test]
fn the_mark_of_a_transfer_may_follow_a_file_and_nothing_else() {
    assert_eq!(parts(&[OF_REDIS, &b"0123abcdef".repeat(4)].concat()), parts(OF_REDIS));
    for more in [OF_REDIS, b"0123", &[b'0'; 41]] {
        assert!(parts(&[OF_REDIS, more].concat()).unwrap_err().contains("more bytes follow"));
    }
}

#[test]
fn a_file_says_that_it_has_a_part_of_the_data() {
    let of = |record: &[u8]| parts(&file(b"REDIS0012", &[record])).unwrap();
    assert_eq!(of(b"\xfa\x08aof-base\xc0\x01"), [Part::AofBase]);
    assert_eq!(of(b"\xfa\x08aof-base\xc0\x00"), []);
    assert_eq!(of(b"\xfa\x09slot-info\x051,1,0"), [Part::Slot]);
    assert_eq!(of(&[mark::SLOT, 1, 1, 0]), [Part::Slot]);
}

#[test]
fn files_that_are_no_rdb_are_named() {
    for (file, problem) in [
        (&b""[..], "it is empty"),
        (b"*3\r\n$3\r\nSET\r\n", "append-only file"),
        (b"file appendonly.aof.1.base.rdb seq 1 type b", "append-only file"),
        (b"\x1f\x8b\x08 something", "it is compressed"),
        (b"hello, world", "it is no RDB file"),
    ] {
        let found = parts(file).unwrap_err();
        assert!(found.contains(problem), "{found}");
    }
    let huge = file(b"REDIS0009", &[&[0, 0x81, 0, 0, 1, 0, 0, 0, 0, 0]]);
    assert!(parts(&huge).unwrap_err().contains("longer than Redis allows"));
}

#[test]
fn a_written_file_is_read_again() {
    let mut writer = Writer::new(Vec::new(), Target::default()).unwrap();
    let long = vec![7; 70_000];
    writer.library(b"code").unwrap();
    writer.key(0, b"short", &string(b"\0\xff").unwrap(), None).unwrap();
    writer.key(15, b"long", &string(&long).unwrap(), Some(1)).unwrap();
    let (file, _) = writer.finish().unwrap();
    let expected = vec![
        Part::Library(b"code".to_vec()),
        key(0, b"short", string(b"\0\xff"), None),
        key(15, b"long", string(&long), Some(1)),
    ];
    assert_eq!(parts(&file), Ok(expected));
}

#[test]
fn the_checksum_does_not_depend_on_how_bytes_come() {
    assert_eq!(checksum(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    let bytes: Vec<u8> = (0..100).collect();
    for index in 0..bytes.len() {
        assert_eq!(checksum(checksum(0, &bytes[..index]), &bytes[index..]), checksum(0, &bytes));
    }
}

#[test]
fn a_stream_remembers_the_messages_of_its_producers() {
    // No entries and no groups. Messages are remembered for 9 seconds, and `m` of `p` is 1-2.
    let part = [&[26, 1, b'k'][..], &[0; 10], &[9, 9, 1, 1, b'p', 1, 1, b'm', 1, 2, 1, 0]].concat();
    let found = parts(&file(b"REDIS0012", &[&part])).unwrap();
    let [Part::Key { value: Ok(Value::Collection(collection)), .. }] = &found[..] else {
        panic!("{found:?}")
    };
    let stream = crate::value::stream::Stream(collection);
    assert_eq!(stream.produced(b"p", b"m"), Some(crate::value::stream::Id::new(1, 2)));
    assert_eq!(stream.memory_seconds(), Some(9));
}
