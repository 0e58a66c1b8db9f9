//! The identity of the peer of a TLS connection: its certificate, and the names in it.
//!
//! A small DER reader takes the names and the expiry date; it verifies nothing. It skips the parts
//! that it does not understand: it cannot fail, only find less.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

/// A name that a certificate contains: an entry of its subject alternative names (RFC 5280,
/// 4.2.1.6).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PeerName {
    /// A host name, possibly with a wildcard.
    Dns(String),
    /// A URI, for example a SPIFFE identity.
    Uri(String),
    /// An e-mail address.
    Email(String),
    /// An IP address.
    Ip(IpAddr),
}

/// The verified identity of a peer. Made from the certificate chain whose key the peer has.
#[derive(Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    chain: Vec<CertificateDer<'static>>,
    common_name: Option<String>,
    names: Vec<PeerName>,
}

impl PeerIdentity {
    /// `None` for an empty chain.
    pub(super) fn new(chain: &[CertificateDer<'_>]) -> Option<PeerIdentity> {
        let certificate = chain.first()?;
        let (common_name, names) = names_of(certificate).unwrap_or_default();
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        Some(PeerIdentity { chain, common_name, names })
    }

    /// The peer's own certificate, DER.
    pub fn certificate(&self) -> &[u8] {
        &self.chain[0]
    }

    /// The peer's certificate and the intermediate ones that it sent, DER.
    pub fn chain(&self) -> impl Iterator<Item = &[u8]> {
        self.chain.iter().map(|certificate| &certificate[..])
    }

    /// The common name of the certificate's subject: a label, not a verified host name.
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// The names that the certificate contains.
    pub fn names(&self) -> &[PeerName] {
        &self.names
    }

    /// Whether a client that connects to `host`, a name or an IP address, finds it in the
    /// certificate.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let parsed = ParsedCertificate::try_from(&self.chain[0]).ok().zip(ServerName::try_from(host).ok());
        parsed.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
    }
}

impl fmt::Debug for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerIdentity")
            .field("common_name", &self.common_name)
            .field("names", &self.names)
            .finish_non_exhaustive()
    }
}

pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_IDENTIFIER: u8 = 0x06;
const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// `[0]` and `[3]` of a certificate's body: its version and its extensions.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];

/// The elements of DER that are left to read.
#[derive(Clone, Copy)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

impl<'a> Der<'a> {
    /// The next element's tag and content. `None` at the end, and where the bytes are not DER.
    pub(super) fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = if first < 0x80 {
            (usize::from(first), rest)
        } else {
            // Certificates have no lengths of more than four bytes.
            let (digits, rest) =
                rest.split_at_checked(usize::from(first & 0x7f)).filter(|(d, _)| d.len() <= 4)?;
            (digits.iter().fold(0, |length, &digit| length << 8 | usize::from(digit)), rest)
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    /// The content of the next element, which must have this tag.
    pub(super) fn expect(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.next().filter(|(found, _)| *found == tag).map(|(_, content)| content)
    }
}

/// The elements of a certificate's body, from its issuer on.
pub(super) fn from_issuer(certificate: &[u8]) -> Option<Der<'_>> {
    let mut body = Der(Der(Der(certificate).expect(SEQUENCE)?).expect(SEQUENCE)?);
    let mut versioned = body;
    if versioned.expect(VERSION).is_some() {
        body = versioned;
    }
    // Serial number, signature algorithm.
    for _ in 0..2 {
        body.next()?;
    }
    Some(body)
}

/// The elements of a certificate's body, from its validity on.
fn from_validity(certificate: &[u8]) -> Option<Der<'_>> {
    let mut body = from_issuer(certificate)?;
    body.next()?;
    Some(body)
}

/// When a certificate expires (RFC 5280, 4.1.2.5).
pub(super) fn not_after(certificate: &[u8]) -> Option<SystemTime> {
    let mut validity = Der(from_validity(certificate)?.expect(SEQUENCE)?);
    validity.next()?;
    let (tag, text) = validity.next()?;
    let digit = |byte: &u8| char::from(*byte).to_digit(10).map(u64::from);
    let pairs =
        text.strip_suffix(b"Z")?.chunks(2).map(|pair| Some(digit(&pair[0])? * 10 + digit(pair.get(1)?)?));
    let pairs: Vec<u64> = pairs.collect::<Option<_>>()?;
    let (year, rest) = match (tag, &pairs[..]) {
        (UTC_TIME, [year @ ..50, rest @ ..]) => (2000 + year, rest),
        (UTC_TIME, [year, rest @ ..]) => (1900 + year, rest),
        (GENERALIZED_TIME, [century, year, rest @ ..]) => (century * 100 + year, rest),
        _ => return None,
    };
    let &[month @ 1..=12, day @ 1..=31, hour, minute, second] = rest else { return None };
    let is_leap = |year: u64| {
        u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)))
    };
    let months = [31, 28 + is_leap(year), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let years = (1970..year).map(|year| 365 + is_leap(year));
    let days = years.chain(months.into_iter().take(month as usize - 1)).sum::<u64>() + day - 1;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(((days * 24 + hour) * 60 + minute) * 60 + second))
}

/// The subject's common name and the alternative names of a certificate.
fn names_of(certificate: &[u8]) -> Option<(Option<String>, Vec<PeerName>)> {
    let mut body = from_validity(certificate)?;
    body.next()?;
    let common_name = common_name(Der(body.expect(SEQUENCE)?));
    // The public key, then perhaps unique identifiers.
    body.next()?;
    let mut names = Vec::new();
    while let Some((tag, content)) = body.next() {
        if tag == EXTENSIONS {
            names = alternative_names(Der(content)).unwrap_or_default();
        }
    }
    Some((common_name, names))
}

pub(super) fn common_name(mut subject: Der<'_>) -> Option<String> {
    while let Some(set) = subject.expect(SET) {
        let mut set = Der(set);
        while let Some(attribute) = set.expect(SEQUENCE) {
            let mut attribute = Der(attribute);
            if attribute.expect(OBJECT_IDENTIFIER)? == COMMON_NAME {
                return text(attribute.next()?);
            }
        }
    }
    None
}

/// A string of a kind whose bytes are UTF-8: UTF8String, PrintableString, IA5String.
fn text((tag, content): (u8, &[u8])) -> Option<String> {
    matches!(tag, 0x0c | 0x13 | 0x16).then(|| String::from_utf8(content.to_vec()).ok())?
}

fn alternative_names(mut wrapper: Der<'_>) -> Option<Vec<PeerName>> {
    let mut extensions = Der(wrapper.expect(SEQUENCE)?);
    while let Some(extension) = extensions.expect(SEQUENCE) {
        let mut extension = Der(extension);
        if extension.expect(OBJECT_IDENTIFIER)? != ALTERNATIVE_NAMES {
            continue;
        }
        let mut critical = extension;
        if critical.expect(BOOLEAN).is_some() {
            extension = critical;
        }
        let mut names = Der(Der(extension.expect(OCTET_STRING)?).expect(SEQUENCE)?);
        let mut found = Vec::new();
        while let Some((tag, content)) = names.next() {
            found.extend(alternative_name(tag, content));
        }
        return Some(found);
    }
    None
}

fn alternative_name(tag: u8, content: &[u8]) -> Option<PeerName> {
    // These strings are ASCII by definition. A zero byte in one is an attempt to make two programs
    // read different names.
    let ascii = || {
        let plain = content.is_ascii() && !content.contains(&0);
        plain.then(|| String::from_utf8_lossy(content).into_owned())
    };
    match tag {
        0x81 => ascii().map(PeerName::Email),
        0x82 => ascii().map(PeerName::Dns),
        0x86 => ascii().map(PeerName::Uri),
        0x87 => match content.len() {
            4 => <[u8; 4]>::try_from(content).ok().map(|octets| PeerName::Ip(octets.into())),
            16 => <[u8; 16]>::try_from(content).ok().map(|octets| PeerName::Ip(octets.into())),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    fn certificate() -> CertificateDer<'static> {
        let mut params =
            CertificateParams::new(vec!["db.example".to_owned(), "192.0.2.7".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://example/db".try_into().unwrap()));
        params.subject_alt_names.push(SanType::Rfc822Name("ops@example".try_into().unwrap()));
        params.subject_alt_names.push(SanType::IpAddress("2001:db8::1".parse().unwrap()));
        params.distinguished_name.push(DnType::OrganizationName, "Example");
        params.distinguished_name.push(DnType::CommonName, "the database");
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn names_of_a_certificate_are_found() {
        let identity = PeerIdentity::new(&[certificate()]).unwrap();
        assert_eq!(identity.common_name(), Some("the database"));
        let expected = [
            PeerName::Dns("db.example".into()),
            PeerName::Ip("192.0.2.7".parse().unwrap()),
            PeerName::Uri("spiffe://example/db".into()),
            PeerName::Email("ops@example".into()),
            PeerName::Ip("2001:db8::1".parse().unwrap()),
        ];
        assert_eq!(identity.names(), expected);
        assert_eq!(identity.certificate(), &certificate_bytes(&identity)[..]);
        assert_eq!(PeerIdentity::new(&[]), None);
    }

    fn certificate_bytes(identity: &PeerIdentity) -> Vec<u8> {
        identity.chain().next().unwrap().to_vec()
    }

    #[test]
    fn truncated_and_damaged_certificates_give_fewer_names_and_no_panic() {
        let whole = certificate();
        let (_, all) = names_of(&whole).unwrap();
        for length in 0..whole.len() {
            let found = names_of(&whole[..length]);
            assert!(found.is_none(), "the outermost length does not fit after {length} bytes");
        }
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            not_after(&damaged);
            let (_, names) = names_of(&damaged).unwrap_or_default();
            assert!(names.len() <= all.len() + 1, "bit {bit} made names up: {names:?}");
        }
    }

    #[test]
    fn expiry_is_read_in_both_formats_of_dates() {
        for (year, month, day) in
            [(1999, 12, 31), (2028, 2, 29), (2028, 3, 1), (2049, 12, 31), (2050, 1, 1), (2100, 3, 1)]
        {
            let mut params = CertificateParams::new(vec![]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, month, day) + Duration::from_secs(45_296);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(not_after(certificate.der()), Some(params.not_after.into()), "{year}-{month}-{day}");
        }
    }

    #[test]
    fn name_with_a_zero_in_it_is_left_out() {
        assert_eq!(alternative_name(0x82, b"good.example\0.evil.example"), None);
        assert_eq!(alternative_name(0x82, b"good.example"), Some(PeerName::Dns("good.example".into())));
        assert_eq!(alternative_name(0x87, &[1, 2, 3]), None);
    }
}
