//! Writes lengths and strings, of which all records and values consist.

pub(super) fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..64 => out.push(length as u8),
        64..0x4000 => out.extend((0x4000 | length as u16).to_be_bytes()),
        0x4000..0x1_0000_0000 => out.extend([0x80].into_iter().chain((length as u32).to_be_bytes())),
        _ => out.extend([0x81].into_iter().chain(length.to_be_bytes())),
    }
}

pub(super) fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
