//! Reads certificates and keys from files or text.

use std::hash::{DefaultHasher, Hasher};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::TlsError;

/// A file larger than this is not read: no bundle of certificates is that large.
const MAX_PEM_BYTES: usize = 16 << 20;

/// A file that may change, or text that does not.
#[derive(Clone)]
pub(super) enum Source {
    File(PathBuf),
    Text(Arc<[u8]>),
}

impl Source {
    pub(super) fn is_file(&self) -> bool {
        matches!(self, Source::File(_))
    }

    pub(super) fn origin(&self) -> String {
        match self {
            Source::File(path) => path.display().to_string(),
            Source::Text(_) => "the given text".to_owned(),
        }
    }
}

/// A certificate chain and the key that goes with it.
#[derive(Clone)]
pub(super) struct IdentitySource {
    pub(super) chain: Source,
    pub(super) key: Source,
}

/// The contents of an [`IdentitySource`].
pub(super) struct Identity {
    /// Not empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// Where the chain is from.
    pub(super) origin: String,
}

/// Reads sources, and computes a digest of everything that it has read.
#[derive(Default)]
pub(super) struct Reader {
    digest: DefaultHasher,
    /// The latest modification time of the files.
    written: Option<SystemTime>,
}

impl Reader {
    /// Equal for equal contents, in the order in which they were read.
    pub(super) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// Whether one of the files was written to within this time: it may not be complete.
    pub(super) fn is_fresh(&self, settle: Duration) -> bool {
        // A time in the future cannot be compared.
        self.written.and_then(|written| written.elapsed().ok()).is_some_and(|age| age < settle)
    }

    fn read(&mut self, what: &'static str, source: &Source) -> Result<Arc<[u8]>, TlsError> {
        let failed =
            |cause: std::io::Error| TlsError::Read { what, origin: source.origin(), cause: Arc::new(cause) };
        let bytes: Arc<[u8]> = match source {
            Source::Text(text) => Arc::clone(text),
            Source::File(path) => {
                let size = fiber_runtime::fs::metadata(path).map_err(failed)?.len();
                if size > MAX_PEM_BYTES as u64 {
                    let text = format!("{size} bytes exceed the limit of {MAX_PEM_BYTES}");
                    return Err(failed(std::io::Error::new(std::io::ErrorKind::FileTooLarge, text)));
                }
                let bytes = fiber_runtime::fs::read(path).map_err(failed)?;
                // Checked after the read, so that a write during the read counts.
                let written = fiber_runtime::fs::metadata(path).and_then(|metadata| metadata.modified());
                self.written = self.written.max(written.ok());
                bytes.into()
            }
        };
        self.digest.write_usize(bytes.len());
        self.digest.write(&bytes);
        // PEM is ASCII. This removes byte-order marks, also those inside a concatenated bundle, and
        // turns UTF-16 into ASCII.
        Ok(bytes.iter().copied().filter(|byte| (1..0x80).contains(byte)).collect())
    }

    pub(super) fn certificates(
        &mut self,
        what: &'static str,
        source: &Source,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let bytes = self.read(what, source)?;
        let found = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
        let found = found.map_err(|cause| bad_pem(what, source, &cause))?;
        if found.is_empty() {
            return Err(TlsError::Missing { what, origin: source.origin() });
        }
        Ok(found)
    }

    pub(super) fn identity(
        &mut self,
        what: &'static str,
        source: &IdentitySource,
    ) -> Result<Identity, TlsError> {
        let chain = self.certificates(what, &source.chain)?;
        Ok(Identity { chain, key: self.private_key(&source.key)?, origin: source.chain.origin() })
    }

    fn private_key(&mut self, source: &Source) -> Result<PrivateKeyDer<'static>, TlsError> {
        let what = "private key";
        let bytes = self.read(what, source)?;
        // The marks of PKCS#8 and of the older format of OpenSSL.
        let text = String::from_utf8_lossy(&bytes);
        let is_encrypted =
            text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");
        PrivateKeyDer::from_pem_slice(&bytes).map_err(|cause| match cause {
            _ if is_encrypted => TlsError::Unusable {
                what: "the private key",
                cause: format!(
                    "{} is encrypted; `openssl pkey` writes it without a passphrase",
                    source.origin()
                ),
            },
            pem::Error::NoItemsFound => TlsError::Missing { what, origin: source.origin() },
            cause => bad_pem(what, source, &cause),
        })
    }
}

fn bad_pem(what: &'static str, source: &Source, cause: &pem::Error) -> TlsError {
    // The parser's own messages quote the text, which may be a key.
    let cause = match cause {
        pem::Error::MissingSectionEnd { .. } => "a section does not end",
        pem::Error::IllegalSectionStart { .. } => "a line should begin a section and does not",
        pem::Error::Base64Decode(_) => "a section is not base64",
        _ => "it cannot be read as text with sections",
    };
    TlsError::BadPem { what, origin: source.origin(), cause }
}
