//! Where thread-locals are: the TLS symbols of the executable or shared object that this crate is
//! part of.
//!
//! Only what is needed is read: the section table, the symbols, and the names of those of type TLS.

use std::ffi::{CStr, OsStr, c_int, c_void};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{ptr, slice};

use super::channel::{MODEL_PATH, Numbers};
use super::functions::{addresses, functions};
use super::node::QUEUE_LOCK;
use super::{
    CHANNELS, CRATES, FLAGS, HANDLE, KNOWN, Map, NODES, NUMBER, Node, Range, Rayon, THREAD_ID,
    WITHOUT_DESTRUCTOR,
};
use crate::engine::fiber::thread_locals::{PrivateThreadLocals, ThreadLocalsError};

/// The path of the thread-local that marks the block.
const ANCHOR: &str = "fiber_runtime::engine::fiber::thread_locals::exchange::ANCHOR";

/// An object that has been loaded, as far as its thread-locals are concerned.
pub(super) struct Module {
    path: PathBuf,
    /// The difference between addresses in memory and in the file.
    base: usize,
    /// The calling thread's block.
    block: usize,
    /// The first bytes of the block in a new thread. The others are zero.
    template: &'static [u8],
    /// Bytes of a block.
    size: usize,
}

/// Returns the loaded object whose block of thread-locals, on the calling thread, contains the
/// address `anchor`.
pub(super) fn module_of(anchor: usize) -> Result<Module, ThreadLocalsError> {
    struct Search {
        anchor: usize,
        found: Option<Module>,
    }

    /// # Safety
    /// The callback of `dl_iterate_phdr`. Its last argument points to a `Search`.
    unsafe extern "C" fn look(info: *mut libc::dl_phdr_info, _: usize, search: *mut c_void) -> c_int {
        // SAFETY: libc calls this with an object's description and our own pointer, both valid
        // during the call.
        let (info, search) = unsafe { (&*info, &mut *search.cast::<Search>()) };
        if info.dlpi_phdr.is_null() {
            return 0;
        }
        // SAFETY: libc guarantees that the object has this many headers at this address.
        let headers = unsafe { slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
        let Some(tls) = headers.iter().find(|header| header.p_type == libc::PT_TLS) else { return 0 };
        // Null if this thread has no block for the object yet.
        let block = info.dlpi_tls_data.addr();
        if block == 0 || !(block..block + tls.p_memsz as usize).contains(&search.anchor) {
            return 0;
        }
        let template = (info.dlpi_addr as usize).wrapping_add(tls.p_vaddr as usize);
        let name = match info.dlpi_name.is_null() {
            true => c"",
            // SAFETY: a string of libc's.
            false => unsafe { CStr::from_ptr(info.dlpi_name) },
        };
        search.found = Some(Module {
            // The executable has no name.
            path: match name.is_empty() {
                true => "/proc/self/exe".into(),
                false => OsStr::from_bytes(name.to_bytes()).into(),
            },
            base: info.dlpi_addr as usize,
            block,
            // SAFETY: the segment is mapped as long as the object is loaded, which it is as long as
            // this code can run, and it is not written after the relocations.
            template: unsafe {
                slice::from_raw_parts(ptr::with_exposed_provenance(template), tls.p_filesz as usize)
            },
            size: tls.p_memsz as usize,
        });
        1
    }

    let mut search = Search { anchor, found: None };
    // SAFETY: the callback has the expected signature, and the search outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(look), (&raw mut search).cast()) };
    search.found.ok_or(ThreadLocalsError::NotBuilt)
}

impl Module {
    /// The addresses of the symbols of the type `wanted` that contain `part`, if they can be read.
    pub(super) fn addresses(&self, wanted: u8, part: &[u8]) -> Option<Vec<std::ops::Range<usize>>> {
        addresses(&SymbolTable::open(&self.path).ok()??, wanted, part, self.base).ok()
    }

    /// Where the thread-locals on the list are.
    pub(super) fn map(&self, anchor: usize) -> Result<Map, ThreadLocalsError> {
        let unreadable =
            |error| ThreadLocalsError::Unreadable { reason: format!("{}: {error}", self.path.display()) };
        let table = SymbolTable::open(&self.path).map_err(unreadable)?.ok_or(ThreadLocalsError::Stripped)?;
        let symbols = tls_symbols(&table).map_err(unreadable)?;
        if symbols.is_empty() {
            return Err(ThreadLocalsError::Stripped);
        }
        let anchor = anchor - self.block;
        let fits =
            |symbol: &Symbol| symbol.offset.checked_add(symbol.size).is_some_and(|end| end <= self.size);
        let is_anchor = |symbol: &Symbol| symbol.offset == anchor && is_named(&symbol.name, ANCHOR);
        if !symbols.iter().all(fits) || !symbols.iter().any(is_anchor) {
            return Err(ThreadLocalsError::OtherProgram);
        }
        let rayon = Rayon::find(&symbols, &table, self.base).map_err(unreadable)?;
        let is_id = |symbol: &&Symbol| symbol.size == size_of::<u64>() && symbol.name == THREAD_ID;
        let thread_id = symbols.iter().find(is_id).map(|symbol| symbol.offset);
        let mut names = PrivateThreadLocals::default();
        let mut ranges: Vec<Range> = Vec::new();
        let byte = |offset: usize| self.template.get(offset).copied().unwrap_or(0);
        let (mut flags, mut without_destructor, mut channels) = (Vec::new(), Vec::new(), Vec::new());
        let (mut handle, mut nodes) = (None, Vec::new());
        let mut numbers = Numbers::default();
        for symbol in symbols {
            let range = Range { offset: symbol.offset, length: symbol.size };
            if WITHOUT_DESTRUCTOR.iter().any(|known| is_named(&symbol.name, known)) {
                without_destructor.push(symbol.offset);
            } else if CHANNELS.iter().any(|channel| is_named(&symbol.name, channel)) {
                channels.push(symbol.offset);
            } else if is_named(&symbol.name, NUMBER) {
                numbers.copies.push(range);
            } else if is_named(&symbol.name, MODEL_PATH) {
                numbers.model = Some(range);
            }
            if symbol.size == size_of::<usize>() && symbol.name == HANDLE {
                handle = Some(symbol.offset);
            } else if NODES.iter().any(|node| is_named(&symbol.name, node)) {
                let offsets = symbol.offset..symbol.offset + symbol.size;
                nodes.push(Node::new(symbol.offset, offsets.map(byte).collect()));
            } else if symbol.size == 1 && FLAGS.iter().any(|flag| is_named(&symbol.name, flag)) {
                flags.push(symbol.offset);
            } else if KNOWN.iter().any(|known| is_named(&symbol.name, known)) {
                names.private.push(symbol.name);
                ranges.push(range);
            } else if CRATES.contains(&crate_of(&symbol.name)) {
                names.shared.push(symbol.name);
            }
        }
        // Two versions of a library have separate thread-locals. Two names of the same thread-local
        // give one range.
        ranges.sort_unstable_by_key(|range| (range.offset, range.length));
        ranges.dedup();
        let is_apart = |pair: &[Range]| pair[0].offset + pair[0].length <= pair[1].offset;
        if !ranges.windows(2).all(is_apart) {
            return Err(ThreadLocalsError::OtherProgram);
        }
        let fresh =
            ranges.iter().flat_map(|range| range.offset..range.offset + range.length).map(byte).collect();
        let queue_locks = match nodes.is_empty() {
            true => Vec::new(),
            false => functions(&table, QUEUE_LOCK, self.base).map_err(unreadable)?,
        };
        Ok(Map {
            names,
            anchor,
            size: self.size,
            ranges,
            fresh,
            flags,
            without_destructor,
            channels,
            handle,
            thread_id,
            numbers,
            nodes,
            queue_locks,
            rayon,
        })
    }
}

/// Whether a symbol belongs to the static `path`. std's macro nests the value a few levels below
/// that path.
pub(super) fn is_named(symbol: &str, path: &str) -> bool {
    without_generics(symbol).strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The path of a symbol as it is in the source: `<a::B<T>>::c::<U>::D` is `a::B::c::D`. The two
/// ways in which rustc names symbols differ in the brackets.
fn without_generics(symbol: &str) -> String {
    let (of_type, symbol) = match symbol.strip_prefix('<') {
        Some(symbol) => (true, symbol),
        None => (false, symbol),
    };
    let mut depth = 0;
    let mut path = String::with_capacity(symbol.len());
    for character in symbol.chars() {
        match character {
            '<' => depth += 1,
            // The end of the type.
            '>' if depth == 0 && of_type => {}
            '>' => depth -= 1,
            _ if depth == 0 => path.push(character),
            _ => {}
        }
    }
    path.replace("::::", "::")
}

/// The first part of a path, that of a method's type included.
fn crate_of(symbol: &str) -> &str {
    symbol.trim_start_matches(['<', '&']).split("::").next().unwrap_or_default()
}

/// A thread-local: its path without hashes, its offset in the block, and its size.
#[derive(Debug)]
pub(super) struct Symbol {
    pub(super) name: String,
    pub(super) offset: usize,
    size: usize,
}

const SECTION_BYTES: usize = 64;
pub(super) const SYMBOL_BYTES: usize = 24;
const SYMBOL_TABLE: u32 = 2;
const TLS_TYPE: u8 = 6;
/// The bytes of a symbol table that are read at a time.
const PIECE_BYTES: usize = SYMBOL_BYTES * 4096;
/// Longer names of symbols are ignored.
const MOST_NAME_BYTES: usize = 1024;

/// The symbol table of a 64-bit little-endian ELF file.
pub(super) struct SymbolTable {
    pub(super) file: File,
    /// Where the table and the names are in the file, and their lengths.
    pub(super) symbols: (u64, u64),
    pub(super) names: (u64, u64),
}

impl SymbolTable {
    /// None if the file has no symbol table.
    pub(super) fn open(path: &Path) -> io::Result<Option<SymbolTable>> {
        let file = File::open(path)?;
        let mut header = [0; 64];
        file.read_exact_at(&mut header, 0)?;
        if header[..6] != *b"\x7fELF\x02\x01" {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "not a 64-bit little-endian ELF file"));
        }
        let table = number(&header, 0x28, 8);
        if number(&header, 0x3a, 2) != SECTION_BYTES as u64 {
            // The file has no sections.
            return Ok(None);
        }
        let mut sections = vec![0; number(&header, 0x3c, 2) as usize * SECTION_BYTES];
        file.read_exact_at(&mut sections, table)?;
        let (sections, _) = sections.as_chunks::<SECTION_BYTES>();
        let is_symbols = |section: &&[u8; SECTION_BYTES]| number(*section, 4, 4) == u64::from(SYMBOL_TABLE);
        let place = |section: &[u8; SECTION_BYTES]| (number(section, 0x18, 8), number(section, 0x20, 8));
        Ok(sections.iter().find(is_symbols).and_then(|symbols| {
            let names = sections.get(number(symbols, 0x28, 4) as usize)?;
            Some(SymbolTable { file, symbols: place(symbols), names: place(names) })
        }))
    }

    /// Calls `look` with each symbol of the type `wanted` that the file defines.
    pub(super) fn for_each(
        &self,
        wanted: u8,
        mut look: impl FnMut(&[u8; SYMBOL_BYTES]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut piece = vec![0; PIECE_BYTES];
        let (mut at, mut left) = self.symbols;
        while left >= SYMBOL_BYTES as u64 {
            let length = left.min(PIECE_BYTES as u64) as usize / SYMBOL_BYTES * SYMBOL_BYTES;
            self.file.read_exact_at(&mut piece[..length], at)?;
            for symbol in piece[..length].as_chunks::<SYMBOL_BYTES>().0 {
                let is_defined = symbol[6] != 0 || symbol[7] != 0;
                if symbol[4] & 0xf == wanted && is_defined {
                    look(symbol)?;
                }
            }
            at += length as u64;
            left -= length as u64;
        }
        Ok(())
    }
}

/// The thread-locals that the table has.
fn tls_symbols(table: &SymbolTable) -> io::Result<Vec<Symbol>> {
    let mut found = Vec::new();
    table.for_each(TLS_TYPE, |symbol| {
        found.push(Symbol {
            name: name_at(&table.file, table.names.0 + number(symbol, 0, 4))?,
            offset: number(symbol, 8, 8) as usize,
            size: number(symbol, 16, 8) as usize,
        });
        Ok(())
    })?;
    Ok(found)
}

/// The little-endian number of `length` bytes at `at`.
pub(super) fn number(bytes: &[u8], at: usize, length: usize) -> u64 {
    bytes[at..at + length].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The name at a place of the file, demangled, without hashes.
fn name_at(file: &File, at: u64) -> io::Result<String> {
    let mut bytes = [0; MOST_NAME_BYTES];
    let mut length = 0;
    while length < bytes.len() && !bytes[..length].contains(&0) {
        match file.read_at(&mut bytes[length..], at + length as u64)? {
            0 => break,
            count => length += count,
        }
    }
    let name = bytes[..length].split(|byte| *byte == 0).next().unwrap_or_default();
    Ok(format!("{:#}", backtrace::SymbolName::new(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_static_is_recognised_by_its_whole_path() {
        assert!(is_named("a::b::KEY::{{constant}}::VAL", "a::b::KEY"));
        assert!(is_named("a::b::KEY", "a::b::KEY"));
        assert!(!is_named("a::b::KEYS::VAL", "a::b::KEY"));
        assert!(!is_named("x::a::b::KEY", "a::b::KEY"));
        for generic in ["a::B<T,U>::c::KEY::VAL", "<a::B<x::T<_>, _>>::c::<V>::KEY", "<a::B>::c::KEY"] {
            assert!(is_named(generic, "a::B::c::KEY"), "{generic}");
        }
    }

    #[test]
    fn the_crate_of_a_method_is_that_of_its_type() {
        assert_eq!(crate_of("tokio::park::KEY"), "tokio");
        assert_eq!(crate_of("<tokio::park::Inner>::new::KEY"), "tokio");
        assert_eq!(crate_of("KEY"), "KEY");
    }

    #[test]
    fn numbers_are_little_endian() {
        assert_eq!(number(&[9, 1, 2, 0, 0], 1, 4), 0x201);
    }

    #[test]
    fn what_is_not_an_elf_file_is_refused_with_a_reason() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("text");
        std::fs::write(&path, [b'x'; 100]).unwrap();
        let error = |path| SymbolTable::open(path).err().map(|error| error.kind());
        assert_eq!(error(&path), Some(io::ErrorKind::InvalidData));
        std::fs::write(&path, b"\x7fELF").unwrap();
        assert_eq!(error(&path), Some(io::ErrorKind::UnexpectedEof));
    }

    #[test]
    fn a_file_without_symbols_has_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("stripped");
        let mut header = [0; 64];
        header[..6].copy_from_slice(b"\x7fELF\x02\x01");
        std::fs::write(&path, header).unwrap();
        assert!(SymbolTable::open(&path).unwrap().is_none());
    }

    #[test]
    fn the_symbols_of_a_replaced_program_are_refused() {
        let anchor = super::super::ANCHOR.with(|anchor| ptr::from_ref(anchor).addr());
        let module = module_of(anchor).unwrap();
        assert!(module.map(anchor).is_ok());
        // The shifted block simulates a thread-local that is not where its symbol says.
        let moved = Module { block: module.block - 8, ..module_of(anchor).unwrap() };
        assert_eq!(moved.map(anchor).err(), Some(ThreadLocalsError::OtherProgram));
    }

    #[test]
    fn what_a_new_thread_finds_is_what_the_template_says() {
        thread_local! {
            static MARKED: std::cell::Cell<u64> = const { std::cell::Cell::new(0x0123_4567_89ab_cdef) };
        }
        let anchor = super::super::ANCHOR.with(|anchor| ptr::from_ref(anchor).addr());
        let module = module_of(anchor).unwrap();
        let offset = MARKED.with(|marked| ptr::from_ref(marked).addr()) - module.block;
        assert_eq!(number(module.template, offset, 8), MARKED.get());
        MARKED.set(1);
        assert_eq!(number(module.template, offset, 8), 0x0123_4567_89ab_cdef);
    }
}
