//! Reply shapes byte by byte, and the gathered send under short writes.

use super::*;

fn encoded(build: impl FnOnce(&mut Output)) -> Vec<u8> {
    let mut output = Output::new();
    build(&mut output);
    let expected = output.len();
    let mut bytes = Vec::new();
    output.send(&mut bytes).unwrap();
    assert_eq!(bytes.len(), expected);
    assert!(output.is_empty());
    bytes
}

#[test]
fn replies_have_their_shapes() {
    assert_eq!(encoded(|out| out.ok()), b"+OK\r\n");
    assert_eq!(encoded(|out| out.simple("PONG")), b"+PONG\r\n");
    assert_eq!(encoded(|out| out.error("ERR a\r\nb")), b"-ERR a  b\r\n");
    assert_eq!(encoded(|out| out.integer(0)), b":0\r\n");
    assert_eq!(encoded(|out| out.integer(i64::MIN)), b":-9223372036854775808\r\n");
    assert_eq!(encoded(|out| out.count(u64::MAX)), b":9223372036854775807\r\n");
    assert_eq!(encoded(|out| out.bulk(b"")), b"$0\r\n\r\n");
    assert_eq!(encoded(|out| out.bulk(b"a\r\nb")), b"$4\r\na\r\nb\r\n");
    assert_eq!(encoded(|out| out.array(3)), b"*3\r\n");
}

#[test]
fn dialects_differ_in_null_map_and_text() {
    assert_eq!(encoded(|out| out.null(Version::Two)), b"$-1\r\n");
    assert_eq!(encoded(|out| out.null(Version::Three)), b"_\r\n");
    assert_eq!(encoded(|out| out.null_array(Version::Two)), b"*-1\r\n");
    assert_eq!(encoded(|out| out.null_array(Version::Three)), b"_\r\n");
    assert_eq!(encoded(|out| out.map(2, Version::Two)), b"*4\r\n");
    assert_eq!(encoded(|out| out.map(2, Version::Three)), b"%2\r\n");
    assert_eq!(encoded(|out| out.verbatim("hi", Version::Two)), b"$2\r\nhi\r\n");
    assert_eq!(encoded(|out| out.verbatim("hi", Version::Three)), b"=6\r\ntxt:hi\r\n");
}

/// Takes at most `step` bytes a call, over all slices.
struct Trickle {
    taken: Vec<u8>,
    step: usize,
}

impl Write for Trickle {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.step);
        self.taken.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        assert!(slices.len() <= SLICES);
        let before = self.taken.len();
        for slice in slices {
            let room = self.step - (self.taken.len() - before);
            self.taken.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        Ok(self.taken.len() - before)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn long_values_are_gathered_in_order_whatever_the_kernel_takes() {
    let values: Vec<Bytes> =
        (0..100u8).map(|tag| Bytes::from(vec![tag; LARGE_BYTES + usize::from(tag)])).collect();
    let mut expected = Vec::new();
    for value in &values {
        expected.extend(format!(":7\r\n${}\r\n", value.len()).bytes());
        expected.extend_from_slice(value);
        expected.extend_from_slice(b"\r\n");
    }
    for step in [1000, LARGE_BYTES, LARGE_BYTES + 3, 1 << 20] {
        let mut output = Output::new();
        for value in &values {
            output.integer(7);
            output.value(value);
        }
        assert_eq!(output.len(), expected.len());
        let mut to = Trickle { taken: Vec::new(), step };
        output.send(&mut to).unwrap();
        assert!(to.taken == expected, "step {step}");
    }
}

#[test]
fn long_values_are_not_copied() {
    let mut output = Output::new();
    output.value(&Bytes::from(vec![1; 10 << 20]));
    assert!(output.buffer.len() < 32);
    assert_eq!(output.len(), (10 << 20) + "$10485760\r\n\r\n".len());
}

#[test]
fn memory_of_an_unusual_batch_is_given_back() {
    let mut output = Output::new();
    output.raw(&vec![0; 1 << 20]);
    output.send(&mut io::sink()).unwrap();
    assert!(output.buffer.capacity() <= KEPT_BYTES);
}

#[test]
fn a_peer_that_takes_nothing_is_an_error() {
    let mut output = Output::new();
    output.value(&Bytes::from(vec![1; LARGE_BYTES]));
    let error = output.send(&mut Trickle { taken: Vec::new(), step: 0 }).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WriteZero);
}

/// A writer that takes bytes until its room is used up, and no more until it is given room again.
struct Full {
    taken: Vec<u8>,
    room: usize,
}

impl Write for Full {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.room);
        self.taken.extend_from_slice(&bytes[..taken]);
        self.room -= taken;
        if taken == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(taken) }
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_send_that_would_block_goes_on_where_it_stopped() {
    for long in [false, true] {
        let build = || {
            let mut output = Output::new();
            for number in 0..50 {
                output.integer(number);
                if long {
                    output.value(&Bytes::from(vec![number as u8; LARGE_BYTES]));
                }
            }
            output
        };
        let mut expected = Vec::new();
        build().send(&mut expected).unwrap();
        let mut output = build();
        let mut to = Full { taken: Vec::new(), room: 0 };
        while let Err(error) = output.send(&mut to) {
            assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
            assert_eq!(output.len(), expected.len() - to.taken.len());
            to.room += expected.len() / 7;
        }
        assert!(to.taken == expected && output.is_empty());
    }
}

#[test]
fn typed_replies_are_flat_in_resp2() {
    let flags = Reply::Set(vec![Reply::Boolean(true), Reply::Boolean(false)]);
    let pairs = Reply::Pairs(vec![(Reply::text("m"), Reply::Double("1.5".into()))]);
    for (reply, three, two) in [
        (Reply::fields([("k", flags)]), "%1 $1 k ~2 #t #f ", "*2 $1 k *2 :1 :0 "),
        (pairs, "*1 *2 $1 m ,1.5 ", "*2 $1 m $3 1.5 "),
        (Reply::Array(vec![Reply::BigNumber("12".into())]), "*1 (12 ", "*1 $2 12 "),
        (Reply::Verbatim { format: *b"mkd", text: "hi".into() }, "=6 mkd:hi ", "$2 hi "),
        (Reply::line(true, b"E \xff".to_vec()), "-E \\xff ", "-E \\xff "),
        (Reply::line(false, b"\xff".to_vec()), "+\\xff ", "+\\xff "),
    ] {
        for (version, expected) in [(Version::Three, three), (Version::Two, two)] {
            let mut out = Output::new();
            let mut bytes = Vec::new();
            out.reply(&reply, version);
            out.send(&mut bytes).unwrap();
            assert_eq!(bytes.escape_ascii().to_string().replace("\\r\\n", " "), expected);
        }
    }
}

#[test]
fn strings_that_are_written_already_are_sent_as_their_objects() {
    let mut strings = Strings::new();
    for text in ["", "1.5", "$2\r\n", "-inf", &"x".repeat(10), "7", &"y".repeat(1234), "0"] {
        strings.push(text.as_bytes());
    }
    for shape in [Shape::Array, Shape::Set, Shape::Map, Shape::Scores] {
        for version in [Version::Two, Version::Three] {
            let [written, objects] =
                [Reply::Strings(shape, strings.clone()), Reply::objects(shape, &strings)].map(|reply| {
                    let mut out = Output::new();
                    out.reply(&reply, version);
                    (out.take().escape_ascii().to_string(), reply.bytes(), reply.memory_bytes())
                });
            assert_eq!(written, objects, "{shape:?}, {version:?}");
        }
    }
}

#[test]
fn other_fibers_run_while_a_long_reply_is_encoded() {
    let runtime = kv_process::runtime::start(fiber_runtime::Runtime::builder().workers(1)).unwrap();
    runtime.block_on(|| {
        let pairs = Reply::Map(vec![(Reply::Integer(1), Reply::Null); 200_000]);
        for reply in [Reply::Array(vec![Reply::Integer(1); 400_000]), pairs] {
            let other = fiber_runtime::spawn(|| ());
            Output::new().reply(&reply, Version::Two);
            assert!(other.is_finished());
        }
    });
}

#[test]
fn other_fibers_run_while_a_long_output_grows() {
    let runtime = kv_process::runtime::start(fiber_runtime::Runtime::builder().workers(1)).unwrap();
    runtime.block_on(|| {
        let mut output = Output::new();
        output.raw(&vec![b'x'; 32 << 20]);
        // The header fits, and the element may not.
        output.buffer.truncate((32 << 20) - 100);
        let other = fiber_runtime::spawn(|| ());
        output.reply(&Reply::Array(vec![Reply::Null]), Version::Two);
        assert!(other.is_finished());
    });
}
