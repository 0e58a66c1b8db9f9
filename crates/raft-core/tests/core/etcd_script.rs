//! The scripts of etcd-io/raft: their location and their format.
//!
//! They are not part of this project: the environment variable `MOON_DATA` is the folder with
//! `etcd-raft`. Without it the tests report that they were skipped. A command is a line with its
//! name and arguments, lines of input, a line of dashes, and the expected output up to an empty
//! line. Output with empty lines is enclosed in two double lines of dashes.

use std::path::{Path, PathBuf};

use raft_core::core::{Member, Membership, NodeId, PROTOCOL, Standing};

const DASHES: &str = "----";

/// One command of a script.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Command {
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) arguments: Vec<String>,
    pub(crate) input: Vec<String>,
    pub(crate) output: Vec<String>,
}

impl Command {
    /// The words of the input.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &str> {
        self.input.iter().flat_map(|line| line.split_whitespace())
    }

    /// The value of `key=value`.
    pub(crate) fn option(&self, key: &str) -> Option<&str> {
        self.arguments.iter().find_map(|argument| argument.strip_prefix(key)?.strip_prefix('='))
    }

    /// The numbers of `key=(1, 2)` or `key=1`.
    pub(crate) fn list(&self, key: &str) -> Vec<u64> {
        let list = self.option(key).unwrap_or_default().trim_matches(['(', ')']);
        let items = list.split([',', ' ']).filter(|item| !item.is_empty());
        items.map(|item| self.number(item)).collect()
    }

    /// The arguments that are numbers.
    pub(crate) fn numbers(&self) -> Vec<u64> {
        let plain = self.arguments.iter().filter(|argument| !argument.contains('='));
        plain.map_while(|argument| argument.parse().ok()).collect()
    }

    pub(crate) fn number(&self, text: &str) -> u64 {
        text.parse().unwrap_or_else(|_| panic!("line {}: {text:?} is no number", self.line))
    }
}

pub(crate) fn member(id: u64, standing: Standing) -> Member {
    let mut member = Member::new(NodeId(id)).with(standing);
    member.protocol = PROTOCOL;
    member
}

/// Returns the members after operations such as `v1` (voter), `l2` (learner), `r3` (remove) and
/// `u4` (no change). Node 0 means "none" in etcd, so its operations change nothing.
pub(crate) fn after<'a>(now: &Membership, operations: impl Iterator<Item = &'a str>) -> Membership {
    let mut target = now.clone();
    for operation in operations {
        let (kind, id) = operation.split_at(1);
        match (kind, id.parse().expect("a node")) {
            ("u", _) | ("v" | "l" | "r", 0) => {}
            ("v", id) => target.set(member(id, Standing::Voter)),
            ("l", id) => target.set(member(id, Standing::Learner)),
            ("r", id) => target.remove(NodeId(id)),
            _ => panic!("unknown operation {operation}"),
        }
    }
    target
}

pub(crate) fn parse(script: &str) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut lines = script.lines().enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let mut words = words(line).into_iter();
        let mut command = Command { line: number + 1, ..Command::default() };
        command.name = words.next().expect("a line that is not empty has a word");
        command.arguments = words.collect();
        let input = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != DASHES);
        command.input = input.map(str::to_owned).collect();
        let has_empty_lines = lines.next_if(|(_, line)| *line == DASHES).is_some();
        for (_, line) in lines.by_ref() {
            let ends = if has_empty_lines { line == DASHES } else { line.is_empty() };
            if ends {
                break;
            }
            command.output.push(line.to_owned());
        }
        if has_empty_lines {
            lines.next_if(|(_, line)| *line == DASHES);
        }
        commands.push(command);
    }
    commands
}

/// Splits at spaces that are not in parentheses.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut depth) = (Vec::new(), String::new(), 0);
    for letter in line.chars() {
        match letter {
            ' ' if depth == 0 => {
                words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()))
            }
            letter => {
                depth += i32::from(letter == '(') - i32::from(letter == ')');
                word.push(letter);
            }
        }
    }
    words.extend(Some(word).filter(|word| !word.is_empty()));
    words
}

/// Every script in `etcd-raft/folder`, in the order of their names. `None` if `MOON_DATA` is not
/// set.
pub(crate) fn scripts(folder: &str) -> Option<Vec<(PathBuf, String)>> {
    let Some(data) = std::env::var_os("MOON_DATA") else {
        println!("skipped: needs the test scripts of etcd-io/raft in the folder that MOON_DATA names");
        return None;
    };
    let folder = Path::new(&data).join("etcd-raft").join(folder);
    let files = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = files.map(|file| file.expect("a folder entry").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {}", folder.display());
    Some(
        paths
            .into_iter()
            .map(|path| (path.clone(), std::fs::read_to_string(path).expect("a script")))
            .collect(),
    )
}

#[test]
fn a_script_is_read_as_commands_with_input_and_output() {
    let script = "# why\nadd-nodes 2 voters=(1, 2) index=3\n----\nok\n\nlog 1\nv1 l2\nr3\n----\n----\none\n\ntwo\n----\n----\n\nlast\n----\n";
    let commands = parse(script);
    assert_eq!(commands.len(), 3);
    assert_eq!((commands[0].numbers(), commands[0].list("voters")), (vec![2], vec![1, 2]));
    assert_eq!((commands[0].option("index"), commands[0].line), (Some("3"), 2));
    assert_eq!(commands[1].operations().collect::<Vec<_>>(), ["v1", "l2", "r3"]);
    assert_eq!(commands[1].output, ["one", "", "two"]);
    assert_eq!(commands[2], Command { line: 17, name: "last".to_owned(), ..Command::default() });
}
