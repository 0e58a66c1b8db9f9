//! The strings in which Redis packs small values: listpacks, and the ziplists, zipmaps and intsets
//! of older releases. Each reader returns the elements as text, or `None` if the string is damaged.

type Elements = Option<Vec<Vec<u8>>>;

const END: u8 = 0xff;

fn byte(rest: &mut &[u8]) -> Option<u8> {
    rest.split_off_first().copied()
}

fn text(rest: &mut &[u8], length: usize) -> Option<Vec<u8>> {
    rest.split_off(..length).map(<[u8]>::to_vec)
}

/// Reads a signed number of 1 to 8 bytes, the lowest first.
fn signed(rest: &mut &[u8], bytes: usize) -> Option<i64> {
    let mut all = [0; 8];
    all[8 - bytes..].copy_from_slice(rest.split_off(..bytes)?);
    Some(i64::from_le_bytes(all) >> (64 - 8 * bytes))
}

fn decimal(number: impl Into<i64>) -> Vec<u8> {
    number.into().to_string().into_bytes()
}

/// The bytes of the elements whose length Redis before 8.8 and Valkey before 9.1 repeat in one byte
/// more than later ones. That byte is 0, and comes first. No server reads the form of the others.
const DISPUTED_BYTES: [usize; 3] = [16_383, 2_097_151, 268_435_455];

/// Whether a text becomes such an element.
pub(super) fn is_disputed(text: &[u8]) -> bool {
    DISPUTED_BYTES.contains(&(text.len() + 5))
}

/// Bytes in which a listpack repeats the length of an element, for walks from the end.
fn back_bytes(length: usize, is_padded: bool) -> usize {
    let bytes = length.max(1).ilog2() as usize / 7 + 1;
    bytes + usize::from(is_padded && DISPUTED_BYTES.contains(&length))
}

pub(super) fn listpack(bytes: &[u8]) -> Elements {
    let mut rest = bytes.get(6..)?;
    let mut elements = Vec::new();
    loop {
        let before = rest.len();
        elements.push(match byte(&mut rest)? {
            END => return rest.is_empty().then_some(elements),
            small @ ..0x80 => decimal(small),
            first @ ..0xc0 => text(&mut rest, usize::from(first & 63))?,
            first @ ..0xe0 => decimal(i16::from_be_bytes([first, byte(&mut rest)?]) << 3 >> 3),
            first @ ..0xf0 => {
                let length = usize::from(first & 15) << 8 | usize::from(byte(&mut rest)?);
                text(&mut rest, length)?
            }
            0xf0 => signed(&mut rest, 4).and_then(|length| text(&mut rest, length as u32 as usize))?,
            first => decimal(signed(&mut rest, *[2, 3, 4, 8].get(usize::from(first - 0xf1))?)?),
        });
        rest = rest.get(back_bytes(before - rest.len(), rest.first() == Some(&0))..)?;
    }
}

pub(super) fn ziplist(bytes: &[u8]) -> Elements {
    let mut rest = bytes.get(10..)?;
    let mut elements = Vec::new();
    loop {
        // The length of the element before.
        match byte(&mut rest)? {
            END => return rest.is_empty().then_some(elements),
            0xfe => rest = rest.get(4..)?,
            _ => {}
        }
        elements.push(match byte(&mut rest)? {
            length @ ..0x40 => text(&mut rest, usize::from(length))?,
            first @ ..0x80 => byte(&mut rest)
                .and_then(|low| text(&mut rest, usize::from(first & 63) << 8 | usize::from(low)))?,
            0x80 => signed(&mut rest, 4)
                .and_then(|length| text(&mut rest, (length as u32).swap_bytes() as usize))?,
            small @ 0xf1..0xfe => decimal(small - 0xf1),
            first => {
                let (_, bytes) = [(0xfe, 1), (0xc0, 2), (0xf0, 3), (0xd0, 4), (0xe0, 8)]
                    .into_iter()
                    .find(|it| it.0 == first)?;
                decimal(signed(&mut rest, bytes)?)
            }
        });
    }
}

pub(super) fn zipmap(bytes: &[u8]) -> Elements {
    let mut rest = bytes.get(1..)?;
    let mut elements = Vec::new();
    loop {
        let length = match byte(&mut rest)? {
            END => return rest.is_empty().then_some(elements),
            0xfe => signed(&mut rest, 4)? as u32 as usize,
            length => usize::from(length),
        };
        // Unused bytes may follow a value.
        let unused = if elements.len() % 2 == 1 { byte(&mut rest)? } else { 0 };
        elements.push(text(&mut rest, length)?);
        rest = rest.get(usize::from(unused)..)?;
    }
}

pub(super) fn intset(mut rest: &[u8]) -> Elements {
    let bytes = signed(&mut rest, 4).filter(|bytes| [2, 4, 8].contains(bytes))?;
    let count = signed(&mut rest, 4)?;
    (0..count)
        .map(|_| signed(&mut rest, bytes as usize).map(decimal))
        .collect::<Elements>()
        .filter(|_| rest.is_empty())
}

/// Writes a listpack.
pub(super) struct Listpack {
    /// See [`DISPUTED_BYTES`].
    is_padded: bool,
    body: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(super) fn new(is_padded: bool) -> Listpack {
        Listpack { is_padded, body: Vec::new(), count: 0 }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        match text.len() {
            length @ ..64 => self.push(&[0x80 | length as u8], text),
            length @ ..4096 => self.push(&(0xe000 | length as u16).to_be_bytes(), text),
            length => self.push(&[&[0xf0][..], &(length as u32).to_le_bytes()].concat(), text),
        }
    }

    pub(super) fn integer(&mut self, number: u64) {
        match number {
            ..0x80 => self.push(&[number as u8], &[]),
            0x80..0x1000 => self.push(&(0xc000 | number as u16).to_be_bytes(), &[]),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    #[inline(always)]
    fn push(&mut self, head: &[u8], rest: &[u8]) {
        let length = head.len() + rest.len();
        self.body.extend_from_slice(head);
        self.body.extend_from_slice(rest);
        for (index, digit) in (0..back_bytes(length, self.is_padded)).rev().enumerate() {
            self.body.push((length >> (7 * digit) & 127) as u8 | if index > 0 { 128 } else { 0 });
        }
        self.count += 1;
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let bytes = self.body.len() as u32 + 7;
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [&bytes.to_le_bytes()[..], &count.to_le_bytes(), &self.body, &[END]].concat()
    }
}
