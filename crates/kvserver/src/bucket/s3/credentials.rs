//! The keys that sign requests: from the environment, or else from the shared credentials file.

use std::path::{Path, PathBuf};

use rusty_s3::Credentials;

use super::Variables;

const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

/// Where the keys are.
pub(super) enum Source {
    Environment(Credentials),
    File { path: PathBuf, profile: String },
}

impl Source {
    /// # Errors
    /// Only one of the two keys is in the environment.
    pub(super) fn choose(variable: Variables<'_>) -> Result<Source, String> {
        if variable(KEY).is_some() || variable(SECRET).is_some() {
            let keys = keys(variable).ok_or_else(|| format!("set both {KEY} and {SECRET}, or neither"))?;
            return Ok(Source::Environment(keys));
        }
        let usual = || Path::new(&variable("HOME").unwrap_or_else(|| "/".into())).join(".aws/credentials");
        Ok(Source::File {
            path: variable("AWS_SHARED_CREDENTIALS_FILE").map_or_else(usual, PathBuf::from),
            profile: variable("AWS_PROFILE").unwrap_or_else(|| "default".into()),
        })
    }

    /// Reads the file at each call, so that its keys can rotate.
    ///
    /// # Errors
    /// Where keys were looked for.
    pub(super) fn read(&self) -> Result<Credentials, String> {
        let (path, profile) = match self {
            Source::Environment(keys) => return Ok(keys.clone()),
            Source::File { path, profile } => (path, profile),
        };
        let problem = match fiber_runtime::fs::read_to_string(path) {
            Ok(text) => match keys(&|name| entry(&text, profile, name)) {
                Some(keys) => return Ok(keys),
                None => {
                    format!("has no profile [{profile}] with aws_access_key_id and aws_secret_access_key")
                }
            },
            Err(error) => format!("cannot be read: {error}"),
        };
        Err(format!(
            "no credentials: {KEY} and {SECRET} are not set, and {} {problem}; \
             instance roles, web identities and SSO are not supported",
            path.display()
        ))
    }
}

/// The file has the names of the variables, in lower case.
fn keys(value: Variables<'_>) -> Option<Credentials> {
    let key = value(KEY)?;
    let secret = value(SECRET)?;
    Some(match value(TOKEN) {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// Returns the last value of `name` in the section `profile` of an INI file.
fn entry(text: &str, profile: &str, name: &str) -> Option<String> {
    let mut section = "";
    let mut found = None;
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = header.trim().trim_start_matches("profile ").trim();
        } else if let Some((own, value)) = line.split_once('=')
            && section == profile
            && own.trim().eq_ignore_ascii_case(name)
        {
            // A secret may contain `#` and `;`, so a comment begins only after a blank.
            let comment = [" #", " ;", "\t#", "\t;"].iter().filter_map(|mark| value.trim().find(mark)).min();
            let value = comment.map_or(value.trim(), |start| value.trim()[..start].trim());
            let unquoted = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
            found = Some(unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value));
        }
    }
    found.filter(|value| !value.is_empty()).map(str::to_owned)
}
