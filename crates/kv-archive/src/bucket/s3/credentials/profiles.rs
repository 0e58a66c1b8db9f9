//! `Profiles`: the two INI files of the AWS CLI, `credentials` and `config`.

use std::path::PathBuf;

use crate::bucket::s3::Variables;

pub(super) struct Profiles {
    /// A value in the first text takes precedence.
    texts: [String; 2],
    /// Says for an error what the files lack.
    pub(super) lack: String,
}

impl Profiles {
    /// A file that cannot be read counts as empty, because a service may have no home directory.
    pub(super) fn read(variable: Variables<'_>) -> Profiles {
        let home = PathBuf::from(variable("HOME").unwrap_or_else(|| "/".into()));
        // No shell expands `~` in a unit of systemd or in a manifest.
        let expanded = |path: String| path.strip_prefix("~/").map_or((&path).into(), |rest| home.join(rest));
        let mut lacks = Vec::new();
        let texts = [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")].map(
            |(name, usual)| {
                let path = variable(name).map_or_else(|| home.join(".aws").join(usual), expanded);
                let text = fiber_runtime::fs::read_to_string(&path);
                lacks.push(match &text {
                    Ok(_) => format!(
                        "{} has no profile [{}] with keys or a role",
                        path.display(),
                        chosen(variable)
                    ),
                    Err(error) => format!("{} cannot be read: {error}", path.display()),
                });
                text.unwrap_or_default()
            },
        );
        Profiles { texts, lack: lacks.join("; ") }
    }

    /// Whether a file has a section for the profile.
    pub(super) fn has(&self, profile: &str) -> bool {
        self.texts
            .iter()
            .flat_map(|text| lines(text))
            .any(|line| section_of(line).is_some_and(|it| it == profile))
    }

    pub(super) fn value(&self, profile: &str, name: &str) -> Option<String> {
        self.find(profile, |value| value(name))
    }

    /// Returns what `read` makes of the first file, or else of the second. It never mixes both.
    pub(super) fn find<T>(&self, profile: &str, read: impl Fn(Variables<'_>) -> Option<T>) -> Option<T> {
        self.texts.iter().find_map(|text| read(&|name| entry(text, profile, name).map(unquoted)))
    }

    /// Returns the words of `credential_process`. Quotes and backslashes work as in a shell.
    pub(super) fn command(&self, profile: &str) -> Option<Vec<String>> {
        let line = self.texts.iter().find_map(|text| entry(text, profile, "credential_process"))?;
        let mut words = Vec::new();
        let mut word: Option<String> = None;
        let mut quote = None;
        let mut letters = line.chars().peekable();
        while let Some(letter) = letters.next() {
            match (quote, letter) {
                (None | Some('"'), '\\') => {
                    let escaped = letters.next_if(|next| quote.is_none() || matches!(next, '"' | '\\'));
                    word.get_or_insert_default().push(escaped.unwrap_or(letter));
                }
                (None, ' ' | '\t') => words.extend(word.take()),
                (None, '"' | '\'') => {
                    quote = Some(letter);
                    word.get_or_insert_default();
                }
                _ if quote == Some(letter) => quote = None,
                _ => word.get_or_insert_default().push(letter),
            }
        }
        words.extend(word);
        Some(words)
    }
}

/// The name of the profile that applies.
pub(super) fn chosen(variable: Variables<'_>) -> String {
    variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE")).unwrap_or_else(|| "default".into())
}

/// Returns the last value of `name` in the section `profile` of an INI file.
fn entry<'a>(text: &'a str, profile: &str, name: &str) -> Option<&'a str> {
    let mut is_inside = false;
    let mut found = None;
    for line in lines(text) {
        if let Some(section) = section_of(line) {
            is_inside = section == profile;
        } else if let Some((own, value)) = line.split_once(['=', ':'])
            && is_inside
            && own.trim().eq_ignore_ascii_case(name)
        {
            // A secret may contain `#` and `;`, so a comment begins only after a blank.
            let comment = [" #", " ;", "\t#", "\t;"].iter().filter_map(|mark| value.trim().find(mark)).min();
            found = Some(comment.map_or(value.trim(), |start| value.trim()[..start].trim()));
        }
    }
    found.filter(|value| !unquoted(value).is_empty())
}

/// Returns the trimmed lines, without the settings that are indented below a key such as `s3 =`.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut parent_indent = None;
    text.trim_start_matches('\u{feff}').lines().filter_map(move |line| {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', ';']) || parent_indent.is_some_and(|it| indent > it) {
            return None;
        }
        parent_indent =
            line.split_once(['=', ':']).is_some_and(|(_, value)| value.is_empty()).then_some(indent);
        Some(line)
    })
}

/// Returns the profile whose section begins with this line.
fn section_of(line: &str) -> Option<String> {
    let (header, _) = line.strip_prefix('[')?.split_once(']')?;
    Some(unquoted(header.trim().trim_start_matches("profile ").trim()))
}

fn unquoted(value: &str) -> String {
    let inside = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value).to_owned()
}
