//! `Reader`: a `redis.conf` and the flags of `redis-server`, as directives in their order.
//!
//! | written | words |
//! |---|---|
//! | `save 60 1`, `--save 60 1` | `save`, `60`, `1` |
//! | `save ""`, `--save ""`, `--save` | `save`, and an empty word |
//! | `requirepass a#b$c` | as they stand: only a line that begins with `#` is a comment |
//! | `"a\x41\n"`, `'it\'s'` | with escapes in double quotes, and `\'` in single quotes |
//!
//! A line may hold a password, so no error repeats a value.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use kv_config::Origin;
use kv_process::sorting::SharedSort as _;
use kv_protocol::command::glob;
use kv_protocol::text;

/// Most bytes of all files together. More is an error.
pub const MAX_BYTES: usize = 4 << 20;

/// Most files, and most levels of `include`. More is an error.
const MAX_FILES: usize = 1000;
const MAX_DEPTH: usize = 16;

/// One line of a file, or one flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// In lower case.
    pub name: String,
    /// The words after the name.
    pub values: Vec<Vec<u8>>,
    /// Where it stands.
    pub origin: Origin,
}

/// The files that a reader may open.
pub trait Files {
    /// Returns at most the first `limit` bytes of a file.
    ///
    /// # Errors
    /// It cannot be read.
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>>;

    /// Returns the files of a directory, or none if it cannot be read.
    fn list(&self, directory: &Path) -> Vec<PathBuf>;
}

pub struct RealFiles;

impl Files for RealFiles {
    fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        read_at_most(File::open(path)?, limit)
    }

    fn list(&self, directory: &Path) -> Vec<PathBuf> {
        let entries = Path::new(".").join(directory).read_dir().into_iter().flatten().flatten();
        entries.map(|entry| directory.join(entry.file_name())).collect()
    }
}

/// Gathers directives. It replaces `include` by the directives of the file.
pub struct Reader<'a> {
    files: &'a dyn Files,
    directives: Vec<Directive>,
    /// What `dir` has said so far. Redis looks for included files there.
    directory: PathBuf,
    bytes: usize,
    file_count: usize,
    depth: usize,
}

impl<'a> Reader<'a> {
    /// A reader without directives.
    pub fn new(files: &'a dyn Files) -> Reader<'a> {
        Reader { files, directives: Vec::new(), directory: PathBuf::new(), bytes: 0, file_count: 0, depth: 0 }
    }

    /// Reads the arguments after the program's name: a file, `-` for `input`, and flags. Returns
    /// what it has read from `input`.
    ///
    /// # Errors
    /// As [`Reader::file`], or a word belongs to no flag.
    pub fn command_line(&mut self, words: &[Vec<u8>], input: impl Read) -> Result<Vec<u8>, String> {
        let mut words = words;
        if let [file, rest @ ..] = words
            && !file.starts_with(b"-")
        {
            self.file(path_of(file))?;
            words = rest;
        }
        let mut text = Vec::new();
        let without_dash = match words {
            [dash, rest @ ..] if dash == b"-" => Some(rest),
            // Directly after a flag it is a value.
            [.., before, dash] if dash == b"-" && !before.starts_with(b"--") => {
                Some(&words[..words.len() - 1])
            }
            _ => None,
        };
        if let Some(rest) = without_dash {
            words = rest;
            text = read_at_most(input, MAX_BYTES + 1).map_err(|error| format!("standard input: {error}"))?;
            self.text(Path::new("standard input"), &text)?;
        }
        while let [first, rest @ ..] = words {
            words = self.flag(first, rest)?;
        }
        Ok(text)
    }

    /// Reads a file, and those that it includes.
    ///
    /// # Errors
    /// One cannot be read, has a line that cannot be split, or is beyond the limits.
    pub fn file(&mut self, path: &Path) -> Result<(), String> {
        self.file_count += 1;
        if self.depth > MAX_DEPTH || self.file_count > MAX_FILES {
            let limits = format!("at most {MAX_FILES} files in {MAX_DEPTH} levels");
            return Err(format!("{}: too many includes: {limits}", path.display()));
        }
        let bytes = self.files.read(path, MAX_BYTES - self.bytes + 1);
        self.text(path, &bytes.map_err(|error| format!("cannot read {}: {error}", path.display()))?)
    }

    /// Returns all directives.
    pub fn finish(self) -> Vec<Directive> {
        self.directives
    }

    fn text(&mut self, path: &Path, bytes: &[u8]) -> Result<(), String> {
        if bytes.len() > MAX_BYTES - self.bytes {
            return Err(format!(
                "{}: the configuration is larger than {} MiB",
                path.display(),
                MAX_BYTES >> 20
            ));
        }
        self.bytes += bytes.len();
        for (index, line) in text::lines(&text::decode(bytes)).enumerate() {
            let origin = Origin::File { path: path.to_owned(), line: index + 1 };
            let line = line.trim_ascii();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.contains(char::REPLACEMENT_CHARACTER) {
                return Err(format!("{origin}: the line is not UTF-8 text; write other bytes as \"\\xff\""));
            }
            let words = split(line.as_bytes()).map_err(|problem| format!("{origin}: {problem}"))?;
            self.add(words, origin)?;
        }
        Ok(())
    }

    /// Reads one flag, and returns the words after it.
    fn flag<'w>(&mut self, first: &[u8], rest: &'w [Vec<u8>]) -> Result<&'w [Vec<u8>], String> {
        let flag = first.strip_prefix(b"--").ok_or("expected --SETTING VALUE; --help has examples")?;
        // A list in a compose file may have the name and its values in one word.
        let end = flag.iter().position(|byte| *byte == b'=' || byte.is_ascii_whitespace());
        let (name, attached) = flag.split_at(end.unwrap_or(flag.len()));
        let origin = Origin::Flag(format!("--{}", name.escape_ascii()));
        let mut words = vec![name.to_vec()];
        match attached {
            [b'=', value @ ..] => words.push(value.to_vec()),
            values => words.extend(split(values).map_err(|problem| format!("{origin}: {problem}"))?),
        }
        let is_flag = |word: &Vec<u8>| word.starts_with(b"--");
        let is_save = name.eq_ignore_ascii_case(b"save");
        // The first value may look like a flag, as a password can.
        let certain = usize::from(words.len() == 1 && !is_save).min(rest.len());
        let count = certain + rest[certain..].iter().take_while(|word| !is_flag(word)).count();
        words.extend_from_slice(&rest[..count]);
        if is_save && words.len() == 1 {
            words.push(Vec::new());
        }
        self.add(words, origin)?;
        Ok(&rest[count..])
    }

    fn add(&mut self, mut words: Vec<Vec<u8>>, origin: Origin) -> Result<(), String> {
        if words.is_empty() {
            return Ok(());
        }
        let name = String::from_utf8_lossy(&words.remove(0)).to_ascii_lowercase();
        match (name.as_str(), &words[..]) {
            ("include", [pattern]) => return self.include(&self.directory.join(path_of(pattern))),
            ("include", _) => return Err(format!("{origin}: include takes one file")),
            ("dir", [directory]) => self.directory.push(path_of(directory)),
            _ => {}
        }
        self.directives.push(Directive { name, values: words, origin });
        Ok(())
    }

    /// The last part of the path may be a glob pattern, which may match nothing.
    fn include(&mut self, path: &Path) -> Result<(), String> {
        let pattern = path.file_name().unwrap_or_default().as_bytes();
        let mut paths = vec![path.to_owned()];
        if pattern.iter().any(|byte| b"*?[".contains(byte)) {
            paths = self.files.list(path.parent().unwrap_or(path));
            paths.retain(|path| {
                let name = path.file_name().unwrap_or_default().as_bytes();
                !name.starts_with(b".") && glob::matches(pattern, name)
            });
            paths.shared_sort();
        }
        self.depth += 1;
        paths.iter().try_for_each(|path| self.file(path))?;
        self.depth -= 1;
        Ok(())
    }
}

/// Splits a line into words.
///
/// # Errors
/// A quote is not closed, or a word goes on after it.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let end = rest.iter().position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
        let (plain, after) = rest.split_at(end.unwrap_or(rest.len()));
        let mut word = plain.to_vec();
        rest = match after {
            [quote @ (b'"' | b'\''), inside @ ..] => unquote(*quote, inside, &mut word)?,
            _ => after,
        };
        if rest.first().is_some_and(|byte| !byte.is_ascii_whitespace()) {
            return Err("a word goes on after its closing quote");
        }
        words.push(word);
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Adds the bytes up to the closing quote to `word`, and returns those after it.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Result<&'a [u8], &'static str> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    loop {
        let (byte, length) = match (quote, rest) {
            (_, []) => return Err("a quote is not closed"),
            (_, [byte, after @ ..]) if *byte == quote => return Ok(after),
            (b'"', [b'\\', b'x', high, low, ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (digit(*high).unwrap_or(0) << 4 | digit(*low).unwrap_or(0), 4)
            }
            (b'"', [b'\\', letter, ..]) => {
                let escape = b"nrtba".iter().position(|known| known == letter);
                (escape.map_or(*letter, |index| b"\n\r\t\x08\x07"[index]), 2)
            }
            (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [byte, ..]) => (*byte, 1),
        };
        word.push(byte);
        rest = &rest[length..];
    }
}

pub(crate) fn path_of(word: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(word))
}

fn read_at_most(input: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    impl Files for &[(&str, &[u8])] {
        fn read(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
            let (_, bytes) = self.iter().find(|(name, _)| path == *name).ok_or(io::ErrorKind::NotFound)?;
            read_at_most(*bytes, limit)
        }

        fn list(&self, directory: &Path) -> Vec<PathBuf> {
            self.iter()
                .map(|(name, _)| PathBuf::from(name))
                .filter(|it| it.parent() == Some(directory))
                .collect()
        }
    }

    pub(crate) fn read(files: &[(&str, &[u8])], words: &[&str]) -> Result<Vec<Directive>, String> {
        let mut reader = Reader::new(&files);
        reader.command_line(
            &Vec::from_iter(words.iter().map(|word| word.as_bytes().to_vec())),
            &b"port 9"[..],
        )?;
        Ok(reader.finish())
    }

    /// `name|value|value`, with blanks between the directives.
    fn shown(files: &[(&str, &[u8])], words: &[&str]) -> String {
        let show = |it: Directive| {
            it.values.iter().fold(it.name, |text, word| format!("{text}|{}", word.escape_ascii()))
        };
        read(files, words)
            .map_or_else(|error| error, |all| Vec::from_iter(all.into_iter().map(show)).join(" "))
    }

    #[test]
    fn lines_have_the_quotes_and_escapes_of_redis() {
        for (line, expected) in [
            (&br#"  RequirePass a#b$c "#[..], "requirepass|a#b$c"),
            (br#"a "" 'x y' >"p w""#, "a||x y|>p w"),
            (br#"a "\x41\xzz\n\"" '\n\''"#, r#"a|Axzz\n\"|\\n\'"#),
            (b"# caf\xe9\n\ta\t1", "a|1"),
            (b"a caf\xe9", r#"f:1: the line is not UTF-8 text; write other bytes as "\xff""#),
            (b"\na \"hunter2", "f:2: a quote is not closed"),
            (b"a 'b'c", "f:1: a word goes on after its closing quote"),
        ] {
            assert_eq!(shown(&[("f", line)], &["f"]), expected);
        }
    }

    #[test]
    fn files_of_other_systems_are_read() {
        let text = "port 1\r\nsave \"\"\r\n";
        let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [format!("\u{feff}{text}").as_bytes(), text.replace('\n', "").as_bytes(), &wide] {
            assert_eq!(shown(&[("f", bytes)], &["f"]), "port|1 save|");
        }
    }

    #[test]
    fn flags_follow_the_file_and_take_several_words() {
        for (words, expected) in [
            (&["f", "--save", "60", "1", "--port", "2"][..], "port|1 save|60|1 port|2"),
            (&["--save", "--save", "", "--save"], "save| save| save|"),
            (&["--save 60 1", "--port=2", "--save", "60 1"], "save|60|1 port|2 save|60 1"),
            (&["--requirepass", "--x \"y", "--requirepass", "-"], r#"requirepass|--x \"y requirepass|-"#),
            (&["-", "--port", "2"], "port|9 port|2"),
            (&["--port", "2", "-"], "port|9 port|2"),
            (&["f", "hunter2"], "expected --SETTING VALUE; --help has examples"),
        ] {
            assert_eq!(shown(&[("f", b"port 1")], words), expected);
        }
    }

    #[test]
    fn includes_are_read_in_their_order_and_within_limits() {
        let files: [(&str, &[u8]); 4] = [
            ("f", b"dir d\ninclude *.conf\ninclude no/*\nz 3"),
            ("d/b.conf", b"b 2"),
            ("d/a.conf", b"a 1"),
            ("d/c", b"c"),
        ];
        assert_eq!(shown(&files, &["f"]), "dir|d a|1 b|2 z|3");
        assert!(shown(&[("f", b"include g")], &["f"]).starts_with("cannot read g: "));
        assert!(shown(&[("f", b"include f")], &["f"]).contains("too many includes"));
        let many = "include g\n".repeat(MAX_FILES);
        assert!(shown(&[("f", many.as_bytes()), ("g", b"")], &["f"]).contains("too many includes"));
        let half = vec![b'#'; MAX_BYTES / 2];
        assert!(shown(&[("f", b"include g\ninclude g"), ("g", &half)], &["f"]).contains("larger than 4 MiB"));
    }
}
