//! Documents: links and paths lead somewhere, terms are those of the field, quoted messages exist,
//! and a script runs every command.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Source, WRITTEN, assert_none, files, sources, workspace};

fn documents() -> Vec<Source> {
    let found = files("", "md");
    assert!(found.len() > 10, "found only {} documents", found.len());
    found
}

/// The name by which links reach a heading, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

fn anchors(document: &str) -> BTreeSet<String> {
    document.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn links_between_documents_lead_somewhere() {
    let root = workspace();
    let mut complaints = Vec::new();
    for document in documents() {
        let own = root.join(&document.path);
        for (number, line) in document.text.lines().enumerate() {
            let links = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            // The others lead to web pages, and to items of a crate.
            for link in links.filter(|link| !link.contains("://") && !link.contains("::")) {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let target = if file.is_empty() { own.clone() } else { own.with_file_name(file) };
                let is_good = match anchor {
                    "" => target.exists(),
                    _ => fs::read_to_string(&target).is_ok_and(|text| anchors(&text).contains(anchor)),
                };
                if !is_good {
                    complaints.push(format!("{}:{}: {link}", document.path, number + 1));
                }
            }
        }
    }
    assert_none(&complaints);
}

/// Whether a word of a document means a file or folder of the workspace: it has the ending of one,
/// or begins with a folder of the workspace. Absolute paths and those that programs write are
/// others.
fn is_path(word: &str) -> bool {
    let endings = ["conf", "json", "md", "proto", "py", "rs", "sh", "toml", "yaml"];
    let has_ending = || endings.iter().any(|it| word.rsplit_once('.').is_some_and(|(_, end)| end == *it));
    match word.split_once('/') {
        None | Some(("", _) | (_, "")) => false,
        Some((first, _)) if WRITTEN.contains(&first) => false,
        Some((".." | ".", _)) => has_ending(),
        Some((first, _)) => has_ending() || workspace().join(first).is_dir(),
    }
}

#[test]
fn paths_in_documents_exist() {
    let root = workspace();
    // A document may leave out the folder of the crate that it describes, and `src`.
    let crates = fs::read_dir(root.join("crates")).unwrap().map(|entry| entry.unwrap().path());
    let crates: Vec<PathBuf> = crates.flat_map(|folder| [folder.join("src"), folder]).collect();
    let mut complaints = Vec::new();
    for document in documents() {
        let above = Path::new(&document.path).ancestors().skip(1).map(|folder| root.join(folder));
        let folders: Vec<PathBuf> = above.chain(crates.iter().cloned()).collect();
        for (number, line) in document.text.lines().enumerate() {
            let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"._-/".contains(c));
            let paths = words.map(|word| word.trim_end_matches('.')).filter(|word| is_path(word));
            for path in paths.filter(|path| !folders.iter().any(|folder| folder.join(path).exists())) {
                complaints.push(format!("{}:{}: {path}", document.path, number + 1));
            }
        }
    }
    assert_none(&complaints);
}

/// Descriptions that readers do not search for, each with its term.
const TERMS: [(&str, &str); 8] = [
    ("slowest hundredth", "p99 latency"),
    ("keys that end", "keys that expire"),
    ("key that ends", "key that expires"),
    ("the time was over", "timed out"),
    ("port for other nodes", "peer port"),
    ("processor time", "CPU time"),
    ("of the authorit", "CA certificate"),
    ("under way", "in flight, in progress"),
];

#[test]
fn documents_use_the_terms_of_the_field() {
    let mut complaints = Vec::new();
    for document in documents() {
        let text = document.text.to_lowercase().replace('\n', " ");
        for (description, term) in TERMS.iter().filter(|(description, _)| text.contains(description)) {
            complaints.push(format!("{}: write {term:?}, not {description:?}", document.path));
        }
    }
    assert_none(&complaints);
}

#[test]
fn messages_of_the_troubleshooting_page_exist() {
    let of_the_system = ["Connection refused", "No route to host"];
    let product = sources().into_iter().filter(|it| it.path.contains("/src/") && !it.path.contains("tests"));
    let lines = product.flat_map(|source| joined(source.text.lines().map(str::trim).enumerate()));
    let code: String = lines.map(|(_, line)| line).filter(|line| !line.starts_with("//")).collect();
    let page = fs::read_to_string(workspace().join("docs/operate/troubleshooting.md")).unwrap();
    let cells = page.lines().filter_map(|line| line.strip_prefix("| `")?.split("` |").next());
    // Three dots stand for an operand.
    let parts = cells.flat_map(|cell| cell.split("`, `")).flat_map(|message| message.split("..."));
    let parts: Vec<&str> = parts.map(|part| part.trim_matches([' ', '"'])).collect();
    assert!(parts.len() > 30, "found only {} messages", parts.len());
    let missing = parts.into_iter().filter(|part| !code.contains(part) && !of_the_system.contains(part));
    assert_none(&missing.map(|part| format!("no program says {part:?}")).collect::<Vec<_>>());
}

/// Programs whose commands in documents are checked, beside scripts of this repository.
const PROGRAMS: [&str; 16] = [
    "cargo",
    "curl",
    "fiber_bench",
    "fiber_stress_test",
    "hook_tax",
    "kv_bench",
    "kvctl",
    "kvserver",
    "openssl",
    "performance_page",
    "redis-cli",
    "rpc_bench",
    "rpc_soak",
    "rpcctl",
    "rustup",
    "simple_stress_test",
];

/// Commands that no script runs as they are.
const OTHERS: [(&str, &str); 1] = [("cargo doc", "it opens a browser; `.ci/run docs` makes the same pages")];

/// Folders of scripts that run commands of documents. They are commands themselves.
const SCRIPTS: [&str; 6] = ["", ".ci", ".ci/steps", ".ci/manual.d", "bench", "packaging"];

/// Splits a command into words as far as the comparison needs it: without quotes, the folder of a
/// program that was built, and variables before the program.
fn words(command: &str) -> Vec<String> {
    let command = command.split(" #").next().unwrap_or("").replace(['"', '\'', '(', ')'], "");
    let words = command.trim_end_matches(" &").split_whitespace().map(|word| {
        let is_built = word.starts_with('$') || word.starts_with("target/release/");
        let name = if is_built { word.rsplit('/').next().unwrap_or(word) } else { word };
        name.trim_end_matches(';').to_owned()
    });
    words.skip_while(|word| word.contains('=') && word.starts_with(char::is_uppercase)).collect()
}

/// Joins lines that end with a backslash, and keeps the number of the first one.
fn joined<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> Vec<(usize, String)> {
    let mut joined: Vec<(usize, String)> = Vec::new();
    let mut goes_on = false;
    for (number, line) in lines {
        let (text, next) = line.strip_suffix('\\').map_or((line, false), |text| (text, true));
        match joined.last_mut().filter(|_| goes_on) {
            Some((_, command)) => command.push_str(text),
            None => joined.push((number, text.to_owned())),
        }
        goes_on = next;
    }
    joined
}

/// Whether a line of a `console` block is a command or its continuation, and no output.
fn is_typed(line: &str) -> bool {
    line.starts_with("$ ") || line.starts_with("    ")
}

/// The commands of the `console` blocks of a section, which `follow PAGE#ANCHOR` of the step
/// `manual` runs.
fn followed(link: &str) -> Vec<Vec<String>> {
    let (page, section) = link.split_once('#').unwrap();
    let text = fs::read_to_string(workspace().join(page)).unwrap();
    let mut lines = text.lines().skip_while(|line| !line.starts_with('#') || anchor(line) != section);
    assert!(lines.next().is_some(), ".ci/manual.d follows {link}, which does not exist");
    let section: Vec<&str> = lines.take_while(|line| !line.starts_with("##")).collect();
    let section = section.join("\n");
    let blocks = section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next());
    let typed = blocks.flat_map(str::lines).filter(|line| is_typed(line));
    joined(typed.enumerate()).iter().map(|(_, line)| words(line.trim_start_matches("$ "))).collect()
}

/// The commands of a document with their lines: in blocks of code and inside of sentences.
fn commands(document: &str) -> Vec<(usize, Vec<String>)> {
    let (mut blocks, mut spans) = (Vec::new(), Vec::new());
    let mut fence = None;
    for (number, line) in document.lines().enumerate().map(|(n, line)| (n + 1, line)) {
        let text = line.trim();
        match (text.strip_prefix("```"), fence) {
            (Some(language), None) => fence = Some(language),
            (Some(_), Some(_)) => fence = None,
            (None, Some("sh")) => blocks.push((number, text)),
            (None, Some("console")) if is_typed(line) => blocks.push((number, text)),
            (None, Some(_)) => {}
            (None, None) if line.starts_with("    ") => blocks.push((number, text)),
            (None, None) => spans.extend(line.split('`').skip(1).step_by(2).map(|span| (number, span))),
        }
    }
    let spans = spans.into_iter().map(|(number, span)| (number, span.to_owned()));
    let commands = joined(blocks.into_iter()).into_iter().chain(spans);
    let commands = commands.map(|(number, text)| (number, words(text.trim_start_matches("$ "))));
    let is_command = |words: &[String]| {
        // A drawing has names of programs, too.
        let is_drawing = words.iter().any(|word| word.contains(['→', '►']));
        words.len() > 1 && PROGRAMS.contains(&words[0].as_str()) && !is_drawing
    };
    commands.filter(|(_, words)| is_command(words)).collect()
}

/// Whether a line of a script runs a command: it has the same words in this order, maybe with more
/// in between. Names of files, addresses, numbers and words such as `ID` may differ.
fn runs(line: &[String], command: &[String]) -> bool {
    let is_name = |word: &str| word.contains(['.', '/']) || !word.contains(char::is_lowercase);
    let may_differ = |word: &str| !word.starts_with('-') && is_name(word);
    let mut left = line.iter();
    let is_same = |word: &str, found: &str| match word.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") && value.chars().all(char::is_uppercase) => {
            found.starts_with(flag)
        }
        _ => found == word,
    };
    command.iter().all(|word| left.any(|found| is_same(word, found) || may_differ(word)))
}

#[test]
fn scripts_run_the_commands_in_documents() {
    let files = SCRIPTS.iter().flat_map(|folder| fs::read_dir(workspace().join(folder)).unwrap());
    let texts = files.filter_map(|entry| fs::read_to_string(entry.unwrap().path()).ok());
    let is_script = |text: &String| text.starts_with("#!") || text.starts_with("# shellcheck shell=");
    let scripts: Vec<String> = texts.filter(is_script).collect();
    let lines = scripts.iter().flat_map(|script| joined(script.lines().enumerate()));
    let lines = lines.map(|(_, line)| words(line.trim())).flat_map(|line| match &line[..] {
        [first, link] if first == "follow" && link.contains('#') => followed(link),
        _ => vec![line],
    });
    let lines: Vec<Vec<String>> = lines.collect();
    let mut complaints = Vec::new();
    for document in documents() {
        for (number, command) in commands(&document.text) {
            let text = command.join(" ");
            let is_other = OTHERS.iter().any(|(other, _)| text.starts_with(other));
            if !is_other && !lines.iter().any(|line| runs(line, &command)) {
                complaints.push(format!("{}:{number}: add to .ci/manual.d: {text}", document.path));
            }
        }
    }
    assert_none(&complaints);
}
