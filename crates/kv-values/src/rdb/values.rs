//! Reads a value in any of its encodings. Arrays and the values of modules are skipped and named.

use std::io::BufRead;

use super::compact::{intset, listpack, ziplist, zipmap};
use super::source::{Dialect, Pass, Reader, Result, number};
use super::streams;
use crate::value::record::{from_score, with_deadline};
use crate::value::{Builder, Kind, Pace, Value};

/// A value, or the name of a type that the store does not have.
pub type Found = Result<Value, &'static str>;

/// Whether [`read`] knows the encoding with this number.
pub(super) fn is_known(dialect: Dialect, encoding: u8) -> bool {
    matches!((encoding, dialect), (..=5 | 7 | 9..=22, _) | (23..=28, Dialect::Redis))
}

/// The collection that is being read.
struct Target<'a> {
    builder: Builder,
    pass: Pass<'a>,
}

impl Target<'_> {
    /// Adds an element that consists of these texts: a field with its value and maybe its deadline,
    /// a member with its score, or one text.
    fn add(&mut self, texts: &[Vec<u8>]) -> Option<()> {
        let value = match (self.builder.kind(), texts) {
            (Kind::Hash, [_, value]) => with_deadline(0, value).into_vec(),
            (Kind::Hash, [_, value, deadline]) => with_deadline(number(deadline)?, value).into_vec(),
            (Kind::SortedSet, [_, score]) => {
                from_score(number(score).filter(|score: &f64| !score.is_nan())?).to_vec()
            }
            (Kind::List | Kind::Set, [_]) => Vec::new(),
            _ => return None,
        };
        self.builder.add((&texts[0], &value));
        (self.pass)(texts[0].len() + value.len()).then_some(())
    }

    /// Reads a string with packed elements of `width` texts each.
    fn unpack<R: BufRead>(
        &mut self,
        source: &mut Reader<R>,
        unpack: fn(&[u8]) -> Option<Vec<Vec<u8>>>,
        width: usize,
    ) -> Result<()> {
        let texts = unpack(&source.string()?).filter(|texts| texts.len() % width == 0);
        texts
            .and_then(|texts| texts.chunks(width).try_for_each(|element| self.add(element)))
            .ok_or_else(|| source.malformed())
    }

    /// Reads a count, and as many elements.
    fn each<R: BufRead>(
        &mut self,
        source: &mut Reader<R>,
        element: impl Fn(&mut Reader<R>) -> Result<Vec<Vec<u8>>>,
    ) -> Result<()> {
        source.each(|source| self.add(&element(source)?).ok_or_else(|| source.malformed()))
    }
}

fn text(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// Reads a value in an encoding that [is known](is_known).
pub(super) fn read<R: BufRead>(source: &mut Reader<R>, encoding: u8, pass: Pass<'_>) -> Result<Found> {
    let kind = match encoding {
        0 => return Ok(Ok(Value::String(source.string()?.into()))),
        7 => {
            return source
                .skip_lengths(1)
                .and_then(|()| module_data(source))
                .map(|()| Err("value of a module"));
        }
        28 => return array(source).map(|()| Err("array")),
        15 | 19 | 21 | 26 | 27 => {
            return streams::read(source, encoding, pass).map(Value::Collection).map(Ok);
        }
        1 | 10 | 14 | 18 => Kind::List,
        2 | 11 | 20 => Kind::Set,
        3 | 5 | 12 | 17 => Kind::SortedSet,
        _ => Kind::Hash,
    };
    let mut target = Target { builder: Builder::new(kind), pass };
    // Two of the hashes whose fields expire begin with the first deadline.
    let first = if matches!(encoding, 24 | 25) { u64::from_le_bytes(source.array()?) } else { 1 };
    match encoding {
        1 | 2 => target.each(source, |it| Ok(vec![it.string()?])),
        3 => target.each(source, |it| Ok(vec![it.string()?, text_score(it)?])),
        4 => target.each(source, |it| Ok(vec![it.string()?, it.string()?])),
        5 => target.each(source, |it| {
            Ok(vec![it.string()?, format!("{:e}", f64::from_le_bytes(it.array()?)).into()])
        }),
        9 => target.unpack(source, zipmap, 2),
        10 => target.unpack(source, ziplist, 1),
        11 => target.unpack(source, intset, 1),
        12 | 13 => target.unpack(source, ziplist, 2),
        14 => source.each(|node| target.unpack(node, ziplist, 1)),
        16 | 17 => target.unpack(source, listpack, 2),
        // A node of the kind 1 is one long element.
        18 => source.each(|node| {
            let is_plain = node.length()? == 1;
            target.unpack(node, if is_plain { |element| Some(vec![element.to_vec()]) } else { listpack }, 1)
        }),
        20 => target.unpack(source, listpack, 1),
        22 if source.dialect == Dialect::Valkey => target.each(source, |it| {
            Ok(vec![it.string()?, it.string()?, text(i64::from_le_bytes(it.array()?).max(0))])
        }),
        22 | 24 => target.each(source, |it| {
            let deadline = it.length()?.checked_sub(1).map_or(0, |later| first.saturating_add(later));
            Ok(vec![it.string()?, it.string()?, text(deadline)])
        }),
        _ => target.unpack(source, listpack, 3),
    }?;
    let built = target.builder.finish(&Pace::new(&|| pass(0))).ok_or_else(|| source.malformed())?;
    Ok(Ok(Value::Collection(built.collection)))
}

fn text_score<R: BufRead>(source: &mut Reader<R>) -> Result<Vec<u8>> {
    match source.byte()? {
        253 => Ok(text(f64::NAN)),
        254 => Ok(text(f64::INFINITY)),
        255 => Ok(text(f64::NEG_INFINITY)),
        length => source.take(u64::from(length)),
    }
}

/// Skips what a module has written. Each item begins with its kind, and 0 ends them.
pub(super) fn module_data<R: BufRead>(data: &mut Reader<R>) -> Result<()> {
    loop {
        match data.length()? {
            0 => return Ok(()),
            1 | 2 => data.skip_lengths(1)?,
            3 => data.skip(4)?,
            4 => data.skip(8)?,
            5 => data.skip_strings(1)?,
            kind => return Err(data.unknown(format!("data of a module of the kind {kind}"))),
        }
    }
}

fn array<R: BufRead>(array: &mut Reader<R>) -> Result<()> {
    let elements = array.length()?;
    let has_insert_index = array.length()? != 0;
    array.skip_lengths(usize::from(has_insert_index))?;
    (0..elements).try_for_each(|_| {
        array.skip_lengths(1)?; // the index
        match array.length()? {
            0 | 3 => array.skip_strings(1),
            1 | 2 => array.skip(8),
            kind => Err(array.unknown(format!("an array element of the kind {kind}"))),
        }
    })
}
