//! The parser against every split, truncation and damage of its input.

use moon_testkit::random::Random;

use super::*;

fn words(batch: &RequestBatch) -> Vec<Vec<Vec<u8>>> {
    batch.iter().map(|request| request.tail(0).map(<[u8]>::to_vec).collect()).collect()
}

/// Feeds `pieces` one by one and collects every request up to the first error.
fn feed<'a>(
    limits: Limits,
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>, BytesMut) {
    let mut decoder = Decoder::new(limits);
    let mut buffer = BytesMut::new();
    let mut batch = RequestBatch::default();
    let mut seen = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            let outcome = decoder.decode(&mut buffer, &mut batch);
            seen.extend(words(&batch));
            if let Err(error) = outcome {
                return (seen, Some(error), buffer);
            }
            if batch.is_empty() {
                break;
            }
        }
    }
    (seen, None, buffer)
}

fn one(input: &[u8]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
    let (seen, error, _) = feed(Limits::default(), [input]);
    (seen, error)
}

fn encode(requests: &[&[&[u8]]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in requests {
        bytes.extend(format!("*{}\r\n", request.len()).bytes());
        for word in *request {
            bytes.extend(format!("${}\r\n", word.len()).bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
    }
    bytes
}

const MIXED: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5\r\nhe\r\no\r\nPING\r\n\r\n*0\r\nset \"a b\" 'c'\n*1\r\n$0\r\n\r\n*2\r\n$3\r\nGET\r\n$1\r\na\r\n";

#[test]
fn array_and_inline_requests_are_decoded() {
    let (seen, error) = one(MIXED);
    assert_eq!(error, None);
    let expected: Vec<Vec<&[u8]>> = vec![
        vec![b"SET", b"a", b"he\r\no"],
        vec![b"PING"],
        vec![b"set", b"a b", b"c"],
        vec![b""],
        vec![b"GET", b"a"],
    ];
    assert_eq!(seen, expected);
}

#[test]
fn every_split_in_two_gives_the_same_requests() {
    let (whole, _) = one(MIXED);
    for cut in 0..=MIXED.len() {
        let (seen, error, rest) = feed(Limits::default(), [&MIXED[..cut], &MIXED[cut..]]);
        assert_eq!((&seen, error), (&whole, None), "cut at {cut}");
        assert!(rest.is_empty(), "cut at {cut}");
    }
}

#[test]
fn single_bytes_give_the_same_requests() {
    let (whole, _) = one(MIXED);
    let (seen, error, _) = feed(Limits::default(), MIXED.chunks(1));
    assert_eq!((seen, error), (whole, None));
}

#[test]
fn truncated_input_gives_a_prefix_and_no_error() {
    let (whole, _) = one(MIXED);
    for cut in 0..MIXED.len() {
        let (seen, error) = one(&MIXED[..cut]);
        assert_eq!(error, None, "cut at {cut}");
        assert_eq!(seen, whole[..seen.len()], "cut at {cut}");
    }
}

#[test]
fn random_binary_requests_round_trip_under_random_splits() {
    let mut random = Random::new(0x9e37_79b9_7f4a_7c15);
    for round in 0..200 {
        let requests: Vec<Vec<Vec<u8>>> = (0..1 + random.below(20))
            .map(|_| {
                (0..1 + random.below(5))
                    .map(|_| (0..random.below(40)).map(|_| random.next() as u8).collect())
                    .collect()
            })
            .collect();
        let borrowed: Vec<Vec<&[u8]>> =
            requests.iter().map(|request| request.iter().map(Vec::as_slice).collect()).collect();
        let borrowed: Vec<&[&[u8]]> = borrowed.iter().map(Vec::as_slice).collect();
        let bytes = encode(&borrowed);
        let mut pieces = Vec::new();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (piece, tail) = rest.split_at(1 + random.below(rest.len().min(60)));
            pieces.push(piece);
            rest = tail;
        }
        let (seen, error, _) = feed(Limits::default(), pieces);
        assert_eq!((seen, error), (requests, None), "round {round}");
    }
}

#[test]
fn flipped_bits_never_panic_and_never_depend_on_the_split() {
    for position in 0..MIXED.len() {
        for bit in 0..8 {
            let mut damaged = MIXED.to_vec();
            damaged[position] ^= 1 << bit;
            let (whole, whole_error, _) = feed(Limits::default(), [&damaged[..]]);
            let (bytewise, bytewise_error, _) = feed(Limits::default(), damaged.chunks(1));
            assert_eq!((whole, whole_error), (bytewise, bytewise_error), "bit {bit} of byte {position}");
        }
    }
}

#[test]
fn garbage_never_panics() {
    const ALPHABET: &[u8] = b"*$0123456789-\r\n\"'\\x abPING\xff\x00";
    let mut random = Random::new(42);
    for _ in 0..2000 {
        let length = random.below(200);
        let bytes: Vec<u8> = (0..length).map(|_| ALPHABET[random.below(ALPHABET.len())]).collect();
        let (whole, whole_error, _) = feed(Limits::default(), [&bytes[..]]);
        let (bytewise, bytewise_error, _) = feed(Limits::default(), bytes.chunks(1));
        assert_eq!((whole, whole_error), (bytewise, bytewise_error), "{bytes:?}");
    }
}

#[test]
fn requests_before_the_damage_are_kept() {
    let (seen, error) = one(b"*1\r\n$4\r\nPING\r\n*1\r\n!");
    assert_eq!(seen, vec![vec![b"PING".to_vec()]]);
    assert_eq!(error, Some(ProtocolError::ExpectedBulk(b'!')));
}

#[test]
fn limits_are_checked_before_the_bytes_come() {
    let limits =
        Limits { arguments: 4, bulk_bytes: 10, request_bytes: 40, inline_bytes: 16, batch_requests: 8 };
    let error = |input: &[u8]| feed(limits, [input]).1;
    assert_eq!(error(b"*4\r\n"), None);
    assert_eq!(error(b"*5\r\n"), Some(ProtocolError::InvalidCount));
    assert_eq!(error(b"*99999999999999999999\r\n"), Some(ProtocolError::InvalidCount));
    assert_eq!(error(b"*x\r\n"), Some(ProtocolError::InvalidCount));
    assert_eq!(error(b"*0000000000000000000001"), Some(ProtocolError::EndlessCount));
    assert_eq!(error(b"*1\r\n$10\r\n"), None);
    assert_eq!(error(b"*1\r\n$11\r\n"), Some(ProtocolError::InvalidLength));
    assert_eq!(error(b"*1\r\n$-1\r\n"), Some(ProtocolError::InvalidLength));
    assert_eq!(error(b"*1\r\n$0000000000000000000001"), Some(ProtocolError::EndlessLength));
    assert_eq!(error(b"*1\r\n$2\r\nabX"), Some(ProtocolError::Unterminated));
    assert_eq!(
        error(b"*3\r\n$10\r\n0123456789\r\n$10\r\n0123456789\r\n$10\r\n"),
        Some(ProtocolError::RequestTooBig)
    );
    assert_eq!(error(b"0123456789abcdef\r\n"), Some(ProtocolError::InlineTooBig));
    assert_eq!(error(b"0123456789abcdefg"), Some(ProtocolError::InlineTooBig));
    assert_eq!(error(b"0123456789abcde\r\n"), None);
}

#[test]
fn requests_too_large_to_keep_are_skipped_whatever_the_split() {
    let kept =
        Limits { arguments: 4, bulk_bytes: 10, request_bytes: 40, inline_bytes: 16, batch_requests: 8 };
    let long: &[&[u8]] = &[b"SET", b"a", b"0123456789\r\n"];
    let many: &[&[u8]] = &[b"MGET", b"a", b"b", b"c", b"d"];
    let large: &[&[u8]] = &[b"MGET", b"0123456789", b"0123456789"];
    let bytes = encode(&[long, &[b"GET", b"a"], many, large, &[b"PING"], long]);
    for step in 1..=bytes.len() {
        let mut decoder = Decoder::keeping(kept);
        let mut buffer = BytesMut::new();
        let mut batch = RequestBatch::default();
        let mut seen = Vec::new();
        let mut most = 0;
        for piece in bytes.chunks(step) {
            buffer.extend_from_slice(piece);
            decoder.decode(&mut buffer, &mut batch).unwrap();
            most = most.max(buffer.len());
            seen.extend((0..batch.len()).map(|index| {
                let name = batch.request(index).tail(0).next().map(<[u8]>::to_vec);
                batch.refusal(index).ok_or_else(|| String::from_utf8(name.unwrap()).unwrap())
            }));
        }
        let expected = [
            Ok(CommandError::ValueTooLarge),
            Err("GET".to_owned()),
            Ok(CommandError::TooManyKeys),
            Ok(CommandError::CommandTooLarge),
            Err("PING".to_owned()),
            Ok(CommandError::ValueTooLarge),
        ];
        assert_eq!(seen, expected, "in pieces of {step}");
        assert!(buffer.is_empty() && most <= kept.request_bytes, "{most} bytes were kept");
    }
}

#[test]
fn a_request_with_a_payload_may_be_twice_as_long_as_others() {
    let mut decoder = Decoder::keeping(Limits { bulk_bytes: 10, request_bytes: 100, ..Limits::default() });
    let bytes =
        encode(&[&[b"RESTORE", b"k", b"0", &[7; 140], b"REPLACE"], &[b"RESTORE", b"k", b"0", &[7; 200]]]);
    let mut batch = RequestBatch::default();
    decoder.decode(&mut BytesMut::from(&bytes[..]), &mut batch).unwrap();
    assert_eq!([batch.refusal(0), batch.refusal(1)], [None, Some(CommandError::CommandTooLarge)]);
}

#[test]
fn the_rest_of_an_argument_is_announced() {
    let input = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$100000\r\nxyz";
    let mut decoder = Decoder::keeping(Limits::default());
    let mut buffer = BytesMut::new();
    let mut batch = RequestBatch::default();
    for (arrived, announced) in [(5, 0), (10, 3), (29, 100_000 + 2), (input.len(), 100_000 + 2 - 3)] {
        buffer.extend_from_slice(&input[buffer.len()..arrived]);
        decoder.decode(&mut buffer, &mut batch).unwrap();
        assert_eq!(decoder.announced(buffer.len()), announced, "after {arrived} bytes");
    }
}

#[test]
fn a_batch_ends_at_its_limit_and_the_rest_waits() {
    let limits = Limits { batch_requests: 3, ..Limits::default() };
    let mut decoder = Decoder::new(limits);
    let mut buffer = BytesMut::from(&b"PING\r\n".repeat(7)[..]);
    let mut batch = RequestBatch::default();
    let mut sizes = Vec::new();
    for _ in 0..4 {
        decoder.decode(&mut buffer, &mut batch).unwrap();
        sizes.push(batch.len());
    }
    assert_eq!(sizes, [3, 3, 1, 0]);
}

#[test]
fn errors_are_worded_as_redis_words_them() {
    assert_eq!(ProtocolError::InvalidCount.to_string(), "Protocol error: invalid multibulk length");
    assert_eq!(ProtocolError::ExpectedBulk(b'x').to_string(), "Protocol error: expected '$', got 'x'");
    assert_eq!(ProtocolError::UnbalancedQuotes.to_string(), "Protocol error: unbalanced quotes in request");
}

#[test]
fn inline_words_are_unquoted_as_in_redis() {
    let words = |line: &str| one(format!("{line}\r\n").as_bytes());
    let text = |line: &str| -> Vec<String> {
        let (mut seen, error) = words(line);
        assert_eq!(error, None, "{line}");
        seen.remove(0).into_iter().map(|word| String::from_utf8(word).unwrap()).collect()
    };
    assert_eq!(text(r#"  set   k  "a\x41\n\"b\\" "#), ["set", "k", "aA\n\"b\\"]);
    assert_eq!(text(r#"set 'it\'s' "" pre"fix""#), ["set", "it's", "", "prefix"]);
    for bad in [r#"set "a"#, "set 'a", r#"set "a"b"#, r#"set "a\"#] {
        assert_eq!(words(bad).1, Some(ProtocolError::UnbalancedQuotes), "{bad}");
    }
}

#[test]
fn keys_share_the_memory_they_arrived_in() {
    let mut buffer = BytesMut::from(&b"*2\r\n$3\r\nGET\r\n$5\r\nhello\r\n"[..]);
    let start = buffer.as_ptr() as usize;
    let mut decoder = Decoder::new(Limits::default());
    let mut batch = RequestBatch::default();
    decoder.decode(&mut buffer, &mut batch).unwrap();
    let key = batch.iter().next().unwrap().bytes(1);
    assert_eq!(&key[..], b"hello");
    assert_eq!(key.as_ptr() as usize, start + 17);
}

/// Returns the batch of a short read, if that is decoded in place.
fn in_place(limits: Limits, read: &[u8]) -> Option<RequestBatch> {
    let mut batch = RequestBatch { short_read: read.to_vec(), ..RequestBatch::default() };
    if Decoder::new(limits).decode_in_place(&mut batch) {
        return Some(batch);
    }
    assert!(batch.is_empty() && batch.memory_bytes() == 0 && batch.short_read == read, "{batch:?}");
    None
}

const TWO_REQUESTS: &[u8] = b"*1\r\n$4\r\nPING\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$2\r\nhi\r\n";

#[test]
fn only_complete_requests_within_the_limits_are_decoded_in_place() {
    let limits = Limits::default();
    let complete = (1..=TWO_REQUESTS.len()).filter(|cut| in_place(limits, &TWO_REQUESTS[..*cut]).is_some());
    assert_eq!(Vec::from_iter(complete), [14, TWO_REQUESTS.len()]);
    for narrow in [
        Limits { batch_requests: 1, ..limits },
        Limits { arguments: 2, ..limits },
        Limits { bulk_bytes: 3, ..limits },
    ] {
        assert!(in_place(narrow, TWO_REQUESTS).is_none(), "{narrow:?}");
    }
    for bit in 0..8 * TWO_REQUESTS.len() {
        let mut read = TWO_REQUESTS.to_vec();
        read[bit / 8] ^= 1 << (bit % 8);
        if let Some(batch) = in_place(limits, &read) {
            assert_eq!((words(&batch), None), one(&read), "bit {bit}");
        }
    }
}

#[test]
fn the_next_short_read_gets_the_memory_but_changes_no_kept_word() {
    let mut batch = in_place(Limits::default(), TWO_REQUESTS).unwrap();
    let memory = batch.input.bytes.as_ptr();
    let kept = Vec::from_iter(batch.request(1).keep());
    batch.clear();
    assert_eq!(batch.short_read.as_ptr(), memory);
    batch.short_read.fill(0);
    assert_eq!(kept, ["SET", "", "hi"]);
}

#[test]
fn a_job_that_has_timed_out_keeps_the_memory_of_its_short_read() {
    let mut batch = in_place(Limits::default(), TWO_REQUESTS).unwrap();
    let of_job = batch.input().clone();
    batch.clear();
    assert_eq!((&of_job.bytes[..], batch.short_read.capacity()), (TWO_REQUESTS, 0));
}

#[test]
fn bytes_that_were_seen_are_not_looked_at_again() {
    // A value of many pieces: work per piece must not grow with what is buffered. Counted, not
    // timed: the decoder's state says that nothing but the end of the bulk is still looked for.
    let mut decoder = Decoder::new(Limits::default());
    let mut batch = RequestBatch::default();
    let mut buffer = BytesMut::from(&b"*2\r\n$3\r\nGET\r\n$1000000\r\n"[..]);
    decoder.decode(&mut buffer, &mut batch).unwrap();
    let header = buffer.len();
    for piece in 1..=10 {
        buffer.extend_from_slice(&vec![b'x'; 100_000]);
        decoder.decode(&mut buffer, &mut batch).unwrap();
        assert_eq!(decoder.cursor, header, "piece {piece}");
        assert!(matches!(decoder.state, State::Bulk { length: 1_000_000, missing: 1 }));
    }
    buffer.extend_from_slice(b"\r\n");
    decoder.decode(&mut buffer, &mut batch).unwrap();
    assert_eq!(batch.iter().next().unwrap().get(1).len(), 1_000_000);
    // The same for a long inline line.
    buffer.extend_from_slice(&[b'y'; 1000]);
    decoder.decode(&mut buffer, &mut batch).unwrap();
    assert!(matches!(decoder.state, State::Inline { searched: 1000 }));
}
