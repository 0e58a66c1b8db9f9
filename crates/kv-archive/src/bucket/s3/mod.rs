//! Objects in a bucket of S3, or of a server that speaks its protocol.
//!
//! rusty-s3 signs each request, and `client` sends it. A large object is a multipart upload. A
//! download that breaks off continues with a request for the rest of the same version.

mod client;
mod credentials;
mod protocol;
#[cfg(test)]
mod tests;

use std::io::{self, BufReader, Read};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fiber_runtime::offload;
use md5::{Digest as _, Md5};
use rusty_s3::Method;
use rusty_s3::actions::ListObjectsV2;
use ureq::BodyReader;
use xxhash_rust::xxh3::Xxh3;

use super::location::S3Url;
use super::{NewObject, Object, Store, check_name};
pub(super) use client::Timing;
use client::{ATTEMPTS, Answer, Client, Request};
use protocol::{Fault, element};

/// Bytes of a part, and of the largest object that is sent in one request. S3 needs 5 MiB or more.
const PART_BYTES: usize = 8 << 20;

/// S3 allows no more parts. See [`part_bytes`].
const MAX_PARTS: usize = 10_000;

/// A page of a list has no more objects.
pub(super) const PAGE_OBJECTS: usize = 1000;

const NAMESPACE: &str = r#"xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#;

/// A list with more pages is an error.
const MAX_PAGES: usize = 10_000;

/// Returns the value of an environment variable, unless it is empty.
type Variables<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

/// Owns what [`Variables`] borrows.
type Environment = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

pub(super) struct S3(Client);

impl S3 {
    /// # Errors
    /// A variable is invalid, or the CA certificates cannot be read.
    pub(super) fn open(url: &S3Url, variable: Environment, timing: Timing) -> Result<S3, String> {
        // A value that comes from a file often ends with a line break.
        let trimmed =
            move |name: &str| Some(variable(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        Client::new(url, Box::new(trimmed), timing).map(S3)
    }

    /// Stores an object or a part, and returns its entity tag. The server checks the digest, and a
    /// bucket with Object Lock demands it.
    fn put(&self, name: &str, query: Vec<(&str, &str)>, body: &[u8]) -> io::Result<String> {
        let digest = BASE64_STANDARD.encode(offload(|| Md5::digest(body)));
        let headers = vec![("content-md5", &*digest)];
        let request = Request { query, headers, body, ..Request::new(Method::Put, Some(name)) };
        self.0.call(&request, |answer| answer.etag())
    }
}

impl Store for S3 {
    fn create(self: Arc<Self>, name: &str) -> io::Result<Box<dyn NewObject>> {
        Ok(Box::new(Parts {
            s3: self,
            name: name.to_owned(),
            buffer: Vec::new(),
            id: None,
            etags: Vec::new(),
            sent: Xxh3::new(),
        }))
    }

    fn get(self: Arc<Self>, name: &str) -> io::Result<Box<dyn Read + Send>> {
        let (etag, body) = self.0.call(&Request::new(Method::Get, Some(name)), |answer| {
            Ok((answer.header("etag").map(str::to_owned), body_of(answer)?))
        })?;
        Ok(Box::new(BufReader::new(Resuming { s3: self, name: name.to_owned(), etag, body, offset: 0 })))
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<Object>> {
        let prefix = format!("{}{prefix}", self.0.prefix());
        let start = (!after.is_empty()).then(|| format!("{}{after}", self.0.prefix()));
        let most = (limit < PAGE_OBJECTS).then(|| limit.to_string());
        let mut objects = Vec::new();
        let mut token: Option<String> = None;
        for _ in 0..MAX_PAGES {
            let mut request = Request::new(Method::Get, None);
            request.query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", &prefix)];
            let continuation = token.as_deref().map(|token| ("continuation-token", token));
            request.query.extend(continuation.or(start.as_deref().map(|start| ("start-after", start))));
            request.query.extend(most.as_deref().map(|most| ("max-keys", most)));
            let page = self.0.call(&request, |answer| {
                // The parser demands this namespace, and some servers name another, or none.
                let page = format!(
                    "<ListBucketResult {NAMESPACE}>{}</ListBucketResult>",
                    answer.xml("ListBucketResult")?
                );
                let page = offload(|| ListObjectsV2::parse_response(&page));
                page.map_err(|_| Fault::Permanent("the answer is not a list of ListObjectsV2".to_owned()))
            })?;
            for entry in page.contents {
                let name = entry.key.strip_prefix(self.0.prefix()).filter(|_| entry.key.starts_with(&prefix));
                let name =
                    name.ok_or_else(|| io::Error::other("the server lists a key without the prefix"))?;
                // Some tools make an empty object for each folder.
                if name > after && check_name(name).is_ok() {
                    objects.push(Object { name: name.to_owned(), bytes: entry.size.unwrap_or(0) });
                }
            }
            match page.next_continuation_token {
                None => return Ok(objects),
                _ if objects.len() >= limit => return Ok(objects),
                next if next == token => return Err(io::Error::other("the server repeats a page")),
                next => token = next,
            }
        }
        Err(io::Error::other(format!("the list has more than {MAX_PAGES} pages")))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.call(&Request::new(Method::Delete, Some(name)), |mut answer| answer.text().map(drop))
    }
}

/// A new object. It becomes a multipart upload when it outgrows one part.
struct Parts {
    s3: Arc<S3>,
    name: String,
    /// The next part.
    buffer: Vec<u8>,
    /// Of the multipart upload, while it is incomplete.
    id: Option<String>,
    etags: Vec<String>,
    /// The hash of the parts that were sent.
    sent: Xxh3,
}

impl Parts {
    fn send_part(&mut self) -> io::Result<()> {
        if self.etags.len() == MAX_PARTS {
            return Err(io::Error::other(format!("the object needs more than {MAX_PARTS} parts")));
        }
        let id = match &self.id {
            Some(id) => id,
            None => self.id.insert(self.begin()?),
        };
        let number = (self.etags.len() + 1).to_string();
        let etag = self.s3.put(&self.name, vec![("partNumber", &number), ("uploadId", id)], &self.buffer)?;
        self.etags.push(etag);
        offload(|| self.sent.update(&self.buffer));
        self.buffer.clear();
        Ok(())
    }

    /// Returns the ID of a new multipart upload.
    fn begin(&self) -> io::Result<String> {
        let request =
            Request { query: vec![("uploads", "")], ..Request::new(Method::Post, Some(&self.name)) };
        self.s3.0.call(&request, |answer| {
            let result = answer.xml("InitiateMultipartUploadResult")?;
            let id = element(&result, "UploadId").map(str::to_owned);
            id.ok_or_else(|| Fault::Permanent("the answer has no UploadId".to_owned()))
        })
    }

    fn complete(&self, id: &str) -> io::Result<()> {
        let part = |(etag, number): (&String, usize)| {
            let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        };
        let parts: String = self.etags.iter().zip(1..).map(part).collect();
        let body = format!("<CompleteMultipartUpload {NAMESPACE}>{parts}</CompleteMultipartUpload>");
        let mut request = Request::new(Method::Post, Some(&self.name));
        request.query = vec![("uploadId", id)];
        request.body = body.as_bytes();
        request.headers = vec![("content-type", "application/xml")];
        let is_gone = |error: &io::Error| {
            matches!(error.get_ref().and_then(|it| it.downcast_ref()), Some(Fault::NoSuchUpload))
        };
        match self.s3.0.call(&request, |answer| answer.xml("CompleteMultipartUploadResult").map(drop)) {
            // The answer to an earlier attempt may have been lost.
            Err(error) if is_gone(&error) && self.is_stored().unwrap_or(false) => Ok(()),
            result => result,
        }
    }

    /// Whether the object has the bytes that were sent. An entity tag is opaque, so it is read.
    fn is_stored(&self) -> io::Result<bool> {
        let mut object = Arc::clone(&self.s3).get(&self.name)?;
        let mut hash = Xxh3::new();
        let mut buffer = vec![0; 64 << 10];
        while let read @ 1.. = object.read(&mut buffer)? {
            hash.update(&buffer[..read]);
        }
        Ok(hash.digest128() == self.sent.digest128())
    }
}

impl NewObject for Parts {
    fn held_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let room = part_bytes(self.etags.len()) - self.buffer.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            if self.buffer.len() + now.len() > PART_BYTES / 2 {
                self.buffer.reserve_exact(room);
            }
            self.buffer.extend_from_slice(now);
            if later.is_empty() {
                return Ok(());
            }
            self.send_part()?;
            bytes = later;
        }
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let Some(id) = self.id.clone() else {
            return self.s3.put(&self.name, Vec::new(), &self.buffer).map(drop);
        };
        self.send_part()?;
        self.complete(&id)?;
        self.id = None;
        Ok(())
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        let Some(id) = &self.id else { return };
        let abort =
            Request { query: vec![("uploadId", id)], ..Request::new(Method::Delete, Some(&self.name)) };
        if !self.s3.0.clean_up(&abort) {
            tracing::warn!(
                target: "kvserver::bucket::s3",
                object = self.name,
                "an incomplete multipart upload may stay in the bucket until a lifecycle rule removes it"
            );
        }
    }
}

/// The size of the part after `sent` others. The first half of all parts are of one size, which
/// some servers demand. Then the size doubles after each 1,000, so that an object can have 523 GiB.
fn part_bytes(sent: usize) -> usize {
    PART_BYTES << (sent.min(MAX_PARTS - 1) / 1000).saturating_sub(4)
}

/// A download.
struct Resuming {
    s3: Arc<S3>,
    name: String,
    etag: Option<String>,
    body: BodyReader<'static>,
    /// Bytes that have been read.
    offset: u64,
}

impl Resuming {
    /// Asks for the rest of the object, if that has not been replaced.
    fn rest(&self, etag: &str) -> io::Result<BodyReader<'static>> {
        let range = format!("bytes={}-", self.offset);
        let mut request = Request::new(Method::Get, Some(&self.name));
        request.headers = vec![("if-match", etag), ("range", &range)];
        self.s3.0.call(&request, |answer| {
            let sent = answer.header("content-range").and_then(|range| {
                let (first, rest) = range.strip_prefix("bytes ")?.split_once('-')?;
                let (last, total) = rest.split_once('/')?;
                let reaches_end = last.parse::<u64>().ok()?.checked_add(1)? == total.parse::<u64>().ok()?;
                first.parse().ok().filter(|_| reaches_end)
            });
            if sent != Some(self.offset) || answer.header("etag") != Some(etag) {
                let reason = "the download broke off, and the server does not send the rest";
                return Err(Fault::Permanent(reason.to_owned()));
            }
            body_of(answer)
        })
    }
}

impl Read for Resuming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut attempts = 1;
        loop {
            let error = match self.body.read(buffer) {
                Ok(read) => {
                    self.offset += read as u64;
                    return Ok(read);
                }
                Err(error) => error,
            };
            let Some(etag) = self.etag.as_ref().filter(|_| attempts < ATTEMPTS) else {
                let offset = self.offset;
                return Err(io::Error::other(format!(
                    "the download broke off after {offset} bytes: {error}"
                )));
            };
            self.body = self.rest(etag)?;
            attempts += 1;
        }
    }
}

/// Returns a reader that fails if the body is incomplete.
fn body_of(answer: Answer<'_>) -> Result<BodyReader<'static>, Fault> {
    let is_chunked = answer.header("transfer-encoding").is_some_and(|it| it.eq_ignore_ascii_case("chunked"));
    if !is_chunked && answer.header("content-length").is_none() {
        return Err(answer.unexpected("Content-Length"));
    }
    Ok(answer.response.into_body().into_reader())
}
