//! Which certificate of a configuration is the first to expire.
//!
//! rustls ignores the dates of a trusted CA certificate, but OpenSSL and most other peers check
//! them. So the chain is followed into the CA files. A CA file may have renewed, replaced and
//! unrelated certificates, so an issuer is known by its signature, and the longest-lived path
//! counts.

use std::cmp::Reverse;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use super::config::provider;
use super::identity::{BIT_STRING, Der, SEQUENCE, common_name, from_issuer, not_after};

/// The most certificates of a path, as in rustls. Those above them are not looked at.
const MAX_PATH: usize = 8;

/// The certificate that limits how long a configuration works.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// When the certificate expires.
    pub time: SystemTime,
    /// The file that has the certificate.
    pub origin: String,
    /// The common name of the certificate's subject.
    pub common_name: Option<String>,
    /// False for the own certificate, and true for an intermediate or a root certificate.
    pub is_ca: bool,
}

/// The certificates of one file.
pub(super) struct Bundle {
    pub(super) origin: String,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

/// Returns the first expiry on the path from the own certificate, which is the first of `chain`, to
/// a root. It is that of `client_roots` if all of those expire earlier: which of them the clients
/// need is not known.
pub(super) fn first_expiry(chain: &Bundle, roots: &[Bundle], client_roots: &[Bundle]) -> Option<Expiry> {
    let own = Link::parse(chain.certificates.first()?, &chain.origin, false)?;
    let mut of_clients = links(client_roots, true);
    let trusted = [links(roots, true), of_clients.clone()].concat();
    let pool = [links(std::slice::from_ref(chain), false), trusted].concat();
    let mut first = best_path(&own, &pool, &mut Vec::new()).first;

    // The first root that outlives the own path ends the search, so a large file costs little.
    of_clients.sort_by_key(|root| Reverse(root.not_after));
    let mut last: Option<&Link<'_>> = None;
    for root in &of_clients {
        if last.is_some_and(|last| last.not_after >= root.not_after.min(first.not_after)) {
            break;
        }
        let end = best_path(root, &of_clients, &mut Vec::new()).first;
        last = last.into_iter().chain([end]).max_by_key(|link| link.not_after);
    }
    first = last.filter(|last| last.not_after < first.not_after).unwrap_or(first);
    Some(Expiry {
        time: first.not_after,
        origin: first.origin.to_owned(),
        common_name: common_name(Der(first.subject)),
        is_ca: first.body != own.body,
    })
}

fn links(bundles: &[Bundle], is_trusted: bool) -> Vec<Link<'_>> {
    let all = bundles.iter().flat_map(|bundle| bundle.certificates.iter().map(|it| (it, &bundle.origin)));
    all.filter_map(|(certificate, origin)| Link::parse(certificate, origin, is_trusted)).collect()
}

/// The parts of a certificate that join it to its issuer (RFC 5280, 4.1).
#[derive(Clone)]
struct Link<'a> {
    origin: &'a str,
    /// Whether it is from a CA file.
    is_trusted: bool,
    not_after: SystemTime,
    issuer: &'a [u8],
    subject: &'a [u8],
    key_algorithm: &'a [u8],
    key: &'a [u8],
    /// The signed bytes.
    body: &'a [u8],
    signature_algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Link<'a> {
    fn parse(certificate: &'a [u8], origin: &'a str, is_trusted: bool) -> Option<Link<'a>> {
        let content = Der(certificate).expect(SEQUENCE)?;
        let mut outer = Der(content);
        outer.next()?;
        let body = &content[..content.len() - outer.0.len()];
        let mut fields = from_issuer(certificate)?;
        let issuer = fields.expect(SEQUENCE)?;
        fields.next()?;
        let subject = fields.expect(SEQUENCE)?;
        let mut key = Der(fields.expect(SEQUENCE)?);
        // A bit string begins with the number of its unused bits.
        Some(Link {
            origin,
            is_trusted,
            not_after: not_after(certificate)?,
            issuer,
            subject,
            key_algorithm: key.expect(SEQUENCE)?,
            key: key.expect(BIT_STRING)?.get(1..)?,
            body,
            signature_algorithm: outer.expect(SEQUENCE)?,
            signature: outer.expect(BIT_STRING)?.get(1..)?,
        })
    }

    fn has_issued(&self, other: &Link<'_>) -> bool {
        self.subject == other.issuer
            && provider().signature_verification_algorithms.all.iter().any(|algorithm| {
                *algorithm.public_key_alg_id() == *self.key_algorithm
                    && *algorithm.signature_alg_id() == *other.signature_algorithm
                    && algorithm.verify_signature(self.key, other.body, other.signature).is_ok()
            })
    }
}

/// A path from a certificate to a root.
struct Path<'a, 'b> {
    /// Whether it has a certificate of a CA file.
    is_trusted: bool,
    /// Its certificate that expires first.
    first: &'a Link<'b>,
}

/// Returns the longest-lived path from `link`, and prefers one into a CA file. `below` has the keys
/// of the certificates that lead to `link`: CAs may sign each other.
fn best_path<'a, 'b>(link: &'a Link<'b>, pool: &'a [Link<'b>], below: &mut Vec<&'b [u8]>) -> Path<'a, 'b> {
    let mut best = None;
    if below.len() + 1 < MAX_PATH && !link.has_issued(link) {
        below.push(link.key);
        let issuers =
            Vec::from_iter(pool.iter().filter(|it| !below.contains(&it.key) && it.has_issued(link)));
        let paths = issuers.into_iter().map(|issuer| best_path(issuer, pool, below));
        best = paths.max_by_key(|path| (path.is_trusted, path.first.not_after));
        below.pop();
    }
    let is_trusted = link.is_trusted || best.as_ref().is_some_and(|path| path.is_trusted);
    let earlier = best.map(|path| path.first).filter(|first| first.not_after < link.not_after);
    Path { is_trusted, first: earlier.unwrap_or(link) }
}
