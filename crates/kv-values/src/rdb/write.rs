//! Writes an RDB file with keys and libraries of functions. Each value has the oldest encoding
//! that can hold it at the [`Target`].

use std::io::{self, Write};

use super::sink::{put_length, put_string};
use super::{Target, checksum, mark, streams};
use crate::value::record::{score, split_deadline};
use crate::value::stream::Stream;
use crate::value::{Kind, Value};

/// Writes a file part by part. Without [`Writer::finish`] it is incomplete, and no reader takes it.
pub struct Writer<W> {
    out: W,
    checksum: u64,
    database: Option<u8>,
    report: Report,
}

/// What a file has that not every server loads.
#[derive(Clone, Debug, Default)]
pub struct Report {
    target: Target,
    pub keys: u64,
    libraries: u64,
    streams: u64,
    /// The hashes with a field that has a TTL.
    expiring_hashes: u64,
    /// The first [disputed](streams::is_disputed) stream.
    disputed: Option<Vec<u8>>,
}

impl Report {
    /// Names the oldest servers that load the file.
    pub fn loaders(&self) -> &'static str {
        let target = self.target;
        let has_field_expiry = self.expiring_hashes > 0 && target.has_field_expiry();
        match self.disputed.as_ref().map(|_| target.pads_listpacks()) {
            Some(true) if target.is_valkey && target.has_field_expiry() => "Valkey 9.0, and no later one",
            Some(false) if target.is_valkey => "Valkey 9.1 and later",
            None if target.is_valkey && target.has_field_expiry() => "Valkey 9.0 and later",
            Some(true) if has_field_expiry => "Redis 7.4 to 8.6",
            Some(false) if has_field_expiry => "Redis 8.8 and later",
            None if has_field_expiry => "Redis 7.4 and later, and no Valkey",
            Some(true) if target.has_functions() => "Redis 7.0 to 8.6, and Valkey up to 9.0",
            Some(true) => "Redis 5 to 8.6, and Valkey up to 9.0",
            Some(false) => "Redis 8.8 and Valkey 9.1, and later ones",
            None if self.libraries + self.streams > 0 && target.has_functions() => {
                "Redis 7.0 and later, and Valkey"
            }
            None => "Redis 5 and later, and Valkey",
        }
    }

    /// What the file lacks.
    pub fn losses(&self) -> Vec<String> {
        let Report { target, libraries, expiring_hashes, .. } = *self;
        let mut warnings = Vec::new();
        if libraries > 0 && !target.has_functions() {
            warnings.push(format!("{target} has no functions. Libraries that are left out: {libraries}"));
        }
        if expiring_hashes > 0 && !target.has_field_expiry() {
            warnings
                .push(format!("{target} has no TTLs of fields. Hashes that lose them: {expiring_hashes}"));
        }
        warnings
    }

    /// What the file lacks, and what makes other servers than the target fail.
    pub fn warnings(&self) -> Vec<String> {
        let target = self.target;
        let mut warnings = self.losses();
        warnings.extend(self.disputed.iter().map(|key| {
            let key = key[..key.len().min(128)].escape_ascii();
            format!(
                "the stream \"{key}\" is written for {target}. Other servers than {} crash when they read it",
                self.loaders()
            )
        }));
        warnings
    }
}

impl<W: Write> Writer<W> {
    /// Begins a file.
    ///
    /// # Errors
    /// The errors of `out`, as everywhere here.
    pub fn new(out: W, target: Target) -> io::Result<Writer<W>> {
        let mut writer =
            Writer { out, checksum: 0, database: None, report: Report { target, ..Report::default() } };
        writer.put(target.header())?;
        Ok(writer)
    }

    /// Adds a key. A `deadline` is in milliseconds since 1970.
    pub fn key(&mut self, database: u8, key: &[u8], value: &Value, deadline: Option<u64>) -> io::Result<()> {
        if self.database != Some(database) {
            self.put(&[mark::DATABASE, database])?;
            self.database = Some(database);
        }
        if let Some(deadline) = deadline {
            self.put(&[mark::ENDS_AT_MS])?;
            self.put(&deadline.to_le_bytes())?;
        }
        let report = &mut self.report;
        report.keys += 1;
        report.streams += u64::from(value.type_name() == Kind::Stream.name());
        report.expiring_hashes += u64::from(value.next_expiry() != 0);
        if report.disputed.is_none() && streams::is_disputed(value) {
            report.disputed = Some(key.to_vec());
        }
        let mut record = vec![encoding(value, report.target).0];
        put_string(&mut record, key);
        put_value(&mut record, value, report.target, &|| ());
        self.put(&record)
    }

    /// Marks the file as that of one shard, with the remark that Valkey writes for a slot. Its
    /// numbers are only hints for the sizes of tables, and Redis skips the remark.
    pub fn mark_as_shard(&mut self) -> io::Result<()> {
        let mut record = vec![mark::REMARK];
        put_string(&mut record, b"slot-info");
        put_string(&mut record, b"0,0,0");
        self.put(&record)
    }

    /// Adds a library of functions.
    pub fn library(&mut self, code: &[u8]) -> io::Result<()> {
        self.report.libraries += 1;
        if !self.report.target.has_functions() {
            return Ok(());
        }

        let mut record = vec![mark::LIBRARY];
        put_string(&mut record, code);
        self.put(&record)
    }

    /// What the file has so far.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Ends the file, and returns what it was written to.
    pub fn finish(mut self) -> io::Result<(W, Report)> {
        self.put(&[mark::END])?;
        let checksum = self.checksum.to_le_bytes();
        self.put(&checksum)?;
        Ok((self.out, self.report))
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum = checksum(self.checksum, bytes);
        self.out.write_all(bytes)
    }
}

/// Returns the encoding of a value, and the first version that has it.
pub(super) fn encoding(value: &Value, target: Target) -> (u8, u16) {
    let Value::Collection(collection) = value else { return (0, 9) };
    match collection.kind() {
        Kind::Pieces => (0, 9),
        Kind::List => (1, 9),
        Kind::Set => (2, 9),
        Kind::Hash if collection.next_expiry() == 0 || !target.has_field_expiry() => (4, 9),
        Kind::SortedSet => (5, 9),
        Kind::Stream if target.has_functions() => (19, 10),
        Kind::Stream => (15, 9),
        Kind::Hash if target.is_valkey => (22, 80),
        Kind::Hash => (24, 12),
    }
}

/// Appends a value in its [`encoding`]. `pass` is called for each element.
pub(super) fn put_value(out: &mut Vec<u8>, value: &Value, target: Target, pass: &dyn Fn()) {
    let collection = match value {
        Value::Collection(stream) if stream.kind() == Kind::Stream => {
            return streams::write(out, Stream(stream), target, pass);
        }
        Value::Collection(collection) if collection.kind() != Kind::Pieces => collection,
        _ => return put_string(out, &value.string().unwrap_or_default()),
    };
    let (encoding, _) = encoding(value, target);
    let first = collection.next_expiry();
    if encoding == 24 {
        out.extend(first.to_le_bytes());
    }
    put_length(out, collection.len() as u64);
    for (field, value) in collection.iter().inspect(|_| pass()) {
        let (deadline, text) = split_deadline(value);
        if encoding == 24 {
            put_length(out, deadline.checked_sub(first).map_or(0, |later| later.saturating_add(1)));
        }
        put_string(out, field);
        match collection.kind() {
            Kind::Hash => put_string(out, text),
            Kind::SortedSet => out.extend(score(value).to_le_bytes()),
            _ => {}
        }
        if encoding == 22 {
            // Valkey has -1 for no expiry.
            out.extend(if deadline == 0 { u64::MAX } else { deadline }.to_le_bytes());
        }
    }
}
