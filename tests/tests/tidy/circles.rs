//! Circles: the files and folders inside one folder import in one direction.
//!
//! A file may use what its parent defines. What the parent only imports or re-exports counts as
//! an import from the sibling that has it. The top of a crate counts as a folder.

use std::collections::{BTreeMap, BTreeSet};

use super::{KV_CRATES, Source, assert_none, files};

/// The names from the root of a crate to a module or an item.
type Path = Vec<String>;

#[test]
fn no_folder_has_a_circle_of_files() {
    let mut complaints = Vec::new();
    for name in KV_CRATES {
        let folder = format!("crates/{name}/src/");
        let found = circles(&folder, &files(&folder, "rs"));
        complaints.extend(found.iter().map(|import| format!("{name}: {import} is part of a circle")));
    }
    assert_none(&complaints);
}

/// Returns the imports between siblings that lie on a circle.
fn circles(folder: &str, sources: &[Source]) -> Vec<String> {
    const SKIPPED: [&str; 6] = ["bin", "generated", "manual", "sim", "testing", "tests"];
    let mut modules = BTreeMap::new();
    for source in sources {
        let names = source.path[folder.len()..].trim_end_matches(".rs").trim_end_matches("/mod");
        if !names.split('/').any(|name| SKIPPED.contains(&name)) {
            let module: Path = names.split('/').filter(|_| names != "lib").map(str::to_owned).collect();
            modules.insert(module.clone(), imports(source, &module));
        }
    }
    let mut edges = BTreeSet::new();
    for (module, imports) in &modules {
        edges.extend(imports.iter().filter_map(|import| siblings(&modules, module, import)));
    }
    // The catalog lists all commands, and some commands, such as `EVAL`, look others up in it.
    edges.retain(|(_, to)| to != &["redis", "catalog"]);
    let circular = edges.iter().filter(|(from, to)| reaches(&edges, to, from));
    circular.map(|(from, to)| format!("{} -> {}", from.join("/"), to.join("/"))).collect()
}

/// Returns the two siblings that an import connects.
fn siblings(modules: &BTreeMap<Path, Vec<Path>>, module: &Path, import: &Path) -> Option<(Path, Path)> {
    let depth = module.iter().zip(import).position(|(own, other)| own != other)?;
    let parent = &module[..depth];
    let is_in_child = |path: &&Path| {
        path.starts_with(parent) && path.get(..=depth).is_some_and(|child| modules.contains_key(child))
    };
    let through_parent = modules.get(parent)?.iter().filter(|path| path.last() == import.get(depth));
    let target = [import].into_iter().chain(through_parent).find(is_in_child)?;
    (target[depth] != module[depth]).then(|| (module[..=depth].to_vec(), target[..=depth].to_vec()))
}

fn reaches(edges: &BTreeSet<(Path, Path)>, start: &Path, goal: &Path) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![start];
    while let Some(next) = open.pop() {
        seen.insert(next);
        open.extend(edges.iter().filter(|(from, to)| from == next && !seen.contains(to)).map(|(_, to)| to));
    }
    seen.contains(goal)
}

/// The paths that a file names outside of its tests. Those of other crates lead to no module.
fn imports(source: &Source, module: &Path) -> Vec<Path> {
    let lines = source.code().map(|(_, line)| line).take_while(|line| *line != "mod tests {");
    let mut code = lines.collect::<Vec<_>>().join(" ");
    for mark in ["::", "{", "}", ",", ";"] {
        code = code.replace(mark, &format!(" {mark} "));
    }
    let is_gap = |letter: char| !letter.is_alphanumeric() && !"_:{},;*".contains(letter);
    let tokens: Vec<&str> = code.split(is_gap).filter(|token| !token.is_empty()).collect();
    let mut found = Vec::new();
    for at in 1..tokens.len() {
        if tokens[at - 1] == "use" || (tokens[at - 1] != "::" && ["crate", "super"].contains(&tokens[at])) {
            read_tree(&tokens[at..], module.clone(), &mut found);
        }
    }
    found
}

/// Adds the paths of a tree such as `a::{b, c::d}`, which begins at `path`. Returns the rest.
fn read_tree<'a>(tokens: &'a [&'a str], mut path: Path, found: &mut Vec<Path>) -> &'a [&'a str] {
    let mut rest = tokens;
    match tokens {
        [] | ["}", ..] => return rest,
        ["{", ..] => {
            while let ["{" | ",", branch @ ..] = rest {
                rest = read_tree(branch, path.clone(), found);
            }
            return rest.get(1..).unwrap_or_default();
        }
        ["crate", ..] => path.clear(),
        ["super", ..] => drop(path.pop()),
        ["self", ..] => {}
        [name, ..] => path.push((*name).to_owned()),
    }
    match &tokens[1..] {
        ["::", rest @ ..] => read_tree(rest, path, found),
        ["as", _, rest @ ..] | rest => {
            found.push(path);
            rest
        }
    }
}

#[test]
fn circles_are_found_through_groups_folders_and_reexports() {
    let with_last = |last: &str| {
        let texts = [
            ("f/mod.rs", "pub use a::A;\nstruct Parent;"),
            ("f/a.rs", "use super::{Parent as P, b::{self, B},};"),
            ("f/b.rs", "mod inner;"),
            ("f/b/inner.rs", "fn g() { crate::f::c::h() }"),
            ("f/c.rs", last),
            ("f/d.rs", "use super::a::A;"),
        ];
        circles("", &texts.map(|(path, text)| Source { path: path.to_owned(), text: text.to_owned() }))
    };
    for closing in ["use super::A;", "use super::a::*;", "fn h(_: &super::a::A) {}"] {
        assert_eq!(with_last(closing), ["f/a -> f/b", "f/b -> f/c", "f/c -> f/a"], "{closing}");
    }
    for harmless in ["use super::Parent;", "use other::A;", "// super::A", "mod tests {\nuse crate::f::A;\n}"]
    {
        assert_none(&with_last(harmless));
    }
}
