//! Errors of rustls in words that show an operator what to change.

use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose, InconsistentKeys};

/// Returns the cause of `error`. Names of alerts stay in the text: the peer's log has them too.
pub(super) fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return certificate(error),
        Error::AlertReceived(alert) => return format!("{} (alert {alert:?})", meaning(*alert)),
        Error::NoCertificatesPresented => "the peer sent no certificates, but one is required",
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            "the private key does not belong to the first certificate of the chain"
        }
        Error::General(text) if text.starts_with("failed to parse private key") => {
            "the type of the private key is not supported; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to \
             4096 bits"
        }
        Error::PeerIncompatible(why) => {
            return format!(
                "the peer has no TLS version, cipher suite or key type in common with this side ({why:?})"
            );
        }
        Error::NoApplicationProtocol => "the peer asks for another protocol (ALPN); is this the right port?",
        _ => return error.to_string(),
    };
    text.to_owned()
}

fn certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::ExpiredContext { time, not_after } => return expired(between(*not_after, *time)),
        CertificateError::NotValidYetContext { time, not_before } => {
            let wait = roughly(between(*time, *not_before));
            return format!(
                "the certificate is not valid for another {wait}; check the clock of this machine"
            );
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| bare(name)).collect();
            let has = match names.is_empty() {
                true => "it has no subjectAltName, and the common name does not count".to_owned(),
                false => format!("its subjectAltName has {}", names.join(", ")),
            };
            return format!("the certificate is not valid for name {}: {has}", expected.to_str());
        }
        CertificateError::InvalidPurposeContext { required: ExtendedKeyPurpose::ClientAuth, .. } => {
            "the extendedKeyUsage of the certificate lacks clientAuth"
        }
        CertificateError::InvalidPurposeContext { required: ExtendedKeyPurpose::ServerAuth, .. } => {
            "the extendedKeyUsage of the certificate lacks serverAuth"
        }
        CertificateError::Expired => "the certificate expired before it became valid",
        CertificateError::UnknownIssuer => {
            "the certificate is not signed by a trusted CA, or its chain lacks an intermediate certificate (UnknownIssuer)"
        }
        CertificateError::BadSignature => {
            "the signature of the certificate is wrong; was it made by another CA of the same name?"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the signature algorithm of the certificate is not supported; use SHA-256 or SHA-384, and no P-521 key"
        }
        CertificateError::BadEncoding => "the certificate is not valid DER",
        // rustls passes these on from its verifier, whose type it does not export.
        CertificateError::Other(other) => match format!("{:?}", other.0).as_str() {
            "UnsupportedCertVersion" => {
                "the certificate has X.509 version 1; sign it with an extension, which makes version 3"
            }
            "CaUsedAsEndEntity" => {
                "the certificate is a CA certificate (basicConstraints CA:TRUE); use one that a CA has signed"
            }
            "EndEntityUsedAsCa" => {
                "the issuer of the certificate is no CA (it lacks basicConstraints CA:TRUE)"
            }
            "UnsupportedCriticalExtension" => "the certificate has an unknown critical extension",
            "NameConstraintViolation" => {
                "the certificate has a name that the nameConstraints of its CA forbid"
            }
            "PathLenConstraintViolated" => {
                "the chain of the certificate is longer than the pathlen of a CA allows"
            }
            other => return format!("the certificate is invalid ({other})"),
        },
        other => return format!("the certificate is invalid ({other})"),
    };
    text.to_owned()
}

/// What a peer means by a fatal alert.
fn meaning(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::UnknownCA => "the peer does not trust the CA of this side's certificate",
        AlertDescription::CertificateRequired => "the peer requires a client certificate",
        AlertDescription::CertificateExpired => {
            "the peer says that this side's certificate is expired or not valid yet"
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "the peer rejects this side's certificate; its log says why",
        AlertDescription::ProtocolVersion => "the peer speaks neither TLS 1.3 nor 1.2",
        AlertDescription::NoApplicationProtocol => {
            "the peer serves another protocol (ALPN); is this the right port?"
        }
        _ => "the peer ended the TLS session",
    }
}

pub(super) fn expired(since: Duration) -> String {
    format!("the certificate expired {} ago", roughly(since))
}

fn between(earlier: UnixTime, later: UnixTime) -> Duration {
    Duration::from_secs(later.as_secs().saturating_sub(earlier.as_secs()))
}

fn roughly(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..7_200 => format!("{seconds} s"),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Takes `db.example` out of `DnsName("db.example")`, and likewise for other kinds of names.
fn bare(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, rest)| rest.trim_end_matches(')').trim_matches('"'))
}
