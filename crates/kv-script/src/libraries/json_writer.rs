//! `cjson.encode`

use mlua::{Table, Value};

use super::json_settings::Settings;
use super::{Arguments, Result, array_index, array_shape, for_each_pair, type_name};
use crate::meter;
use crate::numbers::put_general;

/// For each byte, the letter after `\` in a string; 0 if the byte stands for itself.
const ESCAPES: [u8; 256] = {
    let mut escapes = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        escapes[byte] = match byte as u8 {
            own @ (b'"' | b'\\' | b'/') => own,
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            0x08 => b'b',
            0x0c => b'f',
            0..0x20 | 0x7f => b'u',
            _ => 0,
        };
        byte += 1;
    }
    escapes
};

pub(super) fn encode(call: &Arguments<'_>, settings: &Settings) -> Result {
    let mut writer = Writer { out: Vec::with_capacity(512), settings };
    writer.value(call.get(1), 0)?;
    call.returns(&writer.out)
}

struct Writer<'a> {
    out: Vec<u8>,
    settings: &'a Settings,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        meter::room(self.out.len())?;
        let word: &[u8] = match value {
            Value::String(text) => return self.string(&text.as_bytes()),
            Value::Integer(number) => return self.number(*number as f64),
            Value::Number(number) => return self.number(*number),
            Value::Table(table) => return self.table(table, depth + 1),
            Value::Boolean(true) => b"true",
            Value::Boolean(false) => b"false",
            _ if value.is_nil() || value.is_null() => b"null",
            _ => return Err(format!("Cannot serialise {}: type not supported", type_name(value)).into()),
        };
        self.out.extend_from_slice(word);
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth {
            return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
        }
        // Most objects show in their first key that they are no arrays, and need one pass.
        if table.raw_len() == 0 && self.object(table, depth, true)? {
            return Ok(());
        }
        let Some(length) = self.array_length(table)? else {
            return self.object(table, depth, false).map(drop);
        };
        for index in 1..=length {
            self.out.push(if index == 1 { b'[' } else { b',' });
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// The length of a table that is written as an array.
    fn array_length(&self, table: &Table) -> Result<Option<i64>> {
        let Some((last @ 1.., count)) = array_shape(table)? else { return Ok(None) };
        let Settings { sparse_convert, sparse_ratio, sparse_safe, .. } = *self.settings;
        let is_sparse = sparse_ratio > 0 && last > count * sparse_ratio as i64 && last > sparse_safe as i64;
        if is_sparse && sparse_convert == 0 {
            return Err("Cannot serialise table: excessively sparse array".into());
        }
        Ok((!is_sparse).then_some(last))
    }

    /// Writes a table as an object and returns true. With `may_be_array`, it writes nothing and
    /// returns false if the first key is an index.
    fn object(&mut self, table: &Table, depth: usize, may_be_array: bool) -> Result<bool> {
        let start = self.out.len();
        let mut is_object = true;
        for_each_pair(table, |key, value| {
            let is_first = self.out.len() == start;
            is_object &= !(is_first && may_be_array && array_index(key).is_some());
            if !is_object {
                return Ok(meter::spend(16)?);
            }
            self.out.push(if is_first { b'{' } else { b',' });
            self.key(key)?;
            self.out.push(b':');
            self.value(value, depth)
        })?;
        if is_object {
            self.out.extend_from_slice(if self.out.len() == start { b"{}" } else { b"}" });
        }
        Ok(is_object)
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match key {
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Integer(_) | Value::Number(_) => {
                self.out.push(b'"');
                self.value(key, 0)?;
                self.out.push(b'"');
                Ok(())
            }
            _ => {
                let kind = type_name(key);
                Err(format!("Cannot serialise {kind}: table key must be a number or string").into())
            }
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match self.settings.encode_invalid {
            0 if !number.is_finite() => return Err("Cannot serialise number: must not be NaN or Inf".into()),
            1 if number.is_nan() => self.out.extend_from_slice(b"nan"),
            2 if !number.is_finite() => self.out.extend_from_slice(b"null"),
            _ => put_general(&mut self.out, number, self.settings.precision),
        }
        Ok(())
    }

    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        meter::room(self.out.len() + text.len())?;
        meter::spend(text.len())?;
        self.out.push(b'"');
        while let Some(index) = text.iter().position(|byte| ESCAPES[usize::from(*byte)] != 0) {
            let byte = usize::from(text[index]);
            self.out.extend_from_slice(&text[..index]);
            self.out.extend_from_slice(&[b'\\', ESCAPES[byte]]);
            if ESCAPES[byte] == b'u' {
                meter::room(self.out.len() + text.len())?;
                let digit = |half: usize| b"0123456789abcdef"[half];
                self.out.extend_from_slice(&[b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
            text = &text[index + 1..];
        }
        self.out.extend_from_slice(text);
        self.out.push(b'"');
        Ok(())
    }
}
