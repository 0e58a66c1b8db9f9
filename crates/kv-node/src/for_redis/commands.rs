//! `Commands`: the stream that a replica gets.

use std::io::{self, Write};

/// A command with many elements ends at `MAX_ELEMENTS`, or at [`MAX_BYTES`] of them.
const MAX_ELEMENTS: usize = 512;
const MAX_BYTES: usize = 256 << 10;

/// Writes commands to one replica.
pub struct Commands<W> {
    pub out: W,
    /// The database that the replica has selected.
    database: Option<u8>,
    /// An element that no list has. It stands in for one that is to be found by its value.
    pub(super) mark: Vec<u8>,
}

impl<W: Write> Commands<W> {
    /// Clients must not be able to guess `random`.
    pub fn new(out: W, random: u128) -> Commands<W> {
        Commands { out, database: None, mark: format!("{random:032x}").into() }
    }

    /// # Errors
    /// Those of `out`, as everywhere here.
    pub fn put(&mut self, words: &[&[u8]]) -> io::Result<()> {
        write!(self.out, "*{}\r\n", words.len())?;
        for word in words {
            write!(self.out, "${}\r\n", word.len())?;
            self.out.write_all(word)?;
            self.out.write_all(b"\r\n")?;
        }
        Ok(())
    }

    pub(super) fn select(&mut self, database: u8) -> io::Result<()> {
        if self.database != Some(database) {
            self.put(&[b"SELECT", &text(database)])?;
            self.database = Some(database);
        }
        Ok(())
    }

    /// Writes as many commands that begin with `start` as the elements need. An element has
    /// `WIDTH` words.
    pub(super) fn put_all<const WIDTH: usize>(
        &mut self,
        start: &[&[u8]],
        elements: impl IntoIterator<Item = [impl AsRef<[u8]>; WIDTH]>,
    ) -> io::Result<()> {
        let mut elements = elements.into_iter().peekable();
        while elements.peek().is_some() {
            let mut some = Vec::new();
            let mut bytes = 0;
            while let Some(element) = elements.next_if(|_| some.len() < MAX_ELEMENTS && bytes < MAX_BYTES) {
                bytes += element.iter().map(|word| word.as_ref().len()).sum::<usize>();
                some.push(element);
            }
            self.put(&Vec::from_iter(start.iter().copied().chain(some.iter().flatten().map(AsRef::as_ref))))?;
        }
        Ok(())
    }
}

pub(super) fn text(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}
