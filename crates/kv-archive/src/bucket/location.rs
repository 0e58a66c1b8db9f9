//! Where objects are kept: the URL of an S3 bucket, or a directory.
//!
//! An error never repeats the text that it refuses, because a secret may be in it.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use url::Url;

/// `s3://BUCKET/PREFIX?endpoint=URL&region=NAME&style=path`, `file:///PATH` or a path. It holds no
/// secret, and its text parses to an equal value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Directory(PathBuf),
    S3(Box<S3Url>),
}

/// What the URL of a bucket says. The environment fills in the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Url {
    pub(super) bucket: String,
    /// Empty, or it ends with `/`. It is not percent-encoded, as in the URLs of the AWS CLI.
    pub(super) prefix: String,
    pub(super) endpoint: Option<Url>,
    pub(super) region: Option<String>,
    /// Whether the name of the bucket is in the path of a request, and not in the host name.
    pub(super) is_path_style: Option<bool>,
    /// Whether the credentials are those of the role of the EC2 instance.
    pub(super) uses_instance: bool,
}

const NO_CREDENTIALS: &str =
    "credentials do not belong in the URL: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";

impl Location {
    /// Names an object in a message.
    pub(crate) fn of(&self, name: &str) -> String {
        match self {
            Location::Directory(root) => root.join(name).display().to_string(),
            Location::S3(url) => format!("s3://{}/{}{name}", url.bucket, url.prefix),
        }
    }

    /// Takes this as the location of one object. Returns that of its folder, and its name there.
    pub fn split_name(&self) -> Option<(Location, String)> {
        match self {
            Location::Directory(path) => {
                Some((Location::Directory(path.parent()?.to_owned()), path.file_name()?.to_str()?.to_owned()))
            }
            Location::S3(url) => {
                let key = url.prefix.strip_suffix('/')?;
                let (prefix, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
                let folder = S3Url { prefix: prefix.to_owned(), ..S3Url::clone(url) };
                Some((Location::S3(Box::new(folder)), name.to_owned()))
            }
        }
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Location, String> {
        let lower = text.to_ascii_lowercase();
        match lower.split_once("://") {
            Some(("s3", _)) => Ok(Location::S3(Box::new(s3_url(&text["s3://".len()..])?))),
            Some(("file", _)) => {
                let path = Url::parse(text).ok().and_then(|url| url.to_file_path().ok());
                path.map(Location::Directory)
                    .ok_or_else(|| "expected file:///PATH, with three slashes".into())
            }
            Some(("http" | "https", _)) => {
                Err("expected s3://BUCKET/PREFIX?endpoint=URL, where URL is that of the server".into())
            }
            None if !text.is_empty() && !lower.starts_with("s3:") => Ok(Location::Directory(text.into())),
            _ => Err("expected s3://BUCKET/PREFIX or a directory".into()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = match self {
            Location::Directory(root) => return root.display().fmt(f),
            Location::S3(url) => url,
        };
        f.write_str(self.of("").trim_end_matches('/'))?;
        let options = [
            ("endpoint", url.endpoint.as_ref().map(|endpoint| endpoint.as_str().trim_end_matches('/'))),
            ("region", url.region.as_deref()),
            ("style", url.is_path_style.map(|is_path| if is_path { "path" } else { "virtual" })),
            ("credentials", url.uses_instance.then_some("instance")),
        ];
        let mut separator = '?';
        for (name, value) in options {
            let Some(value) = value else { continue };
            write!(f, "{separator}{name}={value}")?;
            separator = '&';
        }
        Ok(())
    }
}

/// Reads what follows `s3://`.
fn s3_url(text: &str) -> Result<S3Url, String> {
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    // A secret key may contain a slash, so the `@` may come later.
    if bucket.contains(['@', ':']) && text.contains('@') {
        return Err(NO_CREDENTIALS.into());
    }
    if !is_word(bucket, "-._") {
        return Err(
            "the name of a bucket has letters, digits, '-' and '.': name a server by ?endpoint=URL".into()
        );
    }
    let mut url = S3Url { bucket: bucket.to_owned(), ..S3Url::default() };
    for part in prefix.split('/').filter(|part| !part.is_empty()) {
        if [".", ".."].contains(&part) || part.contains(char::is_control) {
            return Err("the prefix contains '.', '..' or a control character".into());
        }
        url.prefix.extend([part, "/"]);
    }
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match (name, &*percent_decode_str(value).decode_utf8_lossy()) {
            ("endpoint", value) => url.endpoint = Some(endpoint(value)?),
            ("region", value) => url.region = Some(region(value)?),
            ("style", "path") => url.is_path_style = Some(true),
            ("style", "virtual") => url.is_path_style = Some(false),
            ("credentials", "instance") => url.uses_instance = true,
            ("style", _) => return Err("the style is path or virtual".into()),
            _ => {
                return Err(format!(
                    "the options are endpoint, region, style and credentials=instance; {NO_CREDENTIALS}"
                ));
            }
        }
    }
    Ok(url)
}

/// Reads the URL of a server.
pub(super) fn endpoint(text: &str) -> Result<Url, String> {
    if text.contains('@') {
        return Err(NO_CREDENTIALS.into());
    }
    let is_plain = |url: &Url| {
        ["http", "https"].contains(&url.scheme()) && url.query().is_none() && url.fragment().is_none()
    };
    let url = Url::parse(text).ok().filter(is_plain);
    url.ok_or_else(|| "the endpoint is https://HOST[:PORT] or http://HOST[:PORT]".into())
}

/// Reads the name of a region. It may become a part of a host name.
pub(super) fn region(text: &str) -> Result<String, String> {
    is_word(text, "-_").then(|| text.to_owned()).ok_or_else(|| "a region is a name such as eu-west-1".into())
}

fn is_word(text: &str, signs: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
}
