//! A configuration that is reloaded when its files change.
//!
//! New connections use the configuration that was loaded last; existing connections do not change.
//! Files that cannot be used leave the old configuration in place: one may be broken, or the
//! certificate may have been replaced and its key not yet. So does a certificate that peers would
//! reject, unless they would reject the old one too.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::sync::{Mutex, Spin, oneshot};
use fiber_runtime::{FiberBuilder, Handle, time};

use super::source::Reader;
use super::trial::Assessment;
use super::{Expiry, PeerIdentity, TlsError};

/// How long a file must be unchanged before it is reloaded automatically: a file that is being
/// written may end between two certificates, and then looks complete.
const SETTLE: Duration = Duration::from_secs(1);

/// Makes the configuration from its files.
type Recipe<C> = Box<dyn Fn(&mut Reader) -> Result<(C, Assessment), TlsError> + Send + Sync>;

/// Figures of a configuration that is reloaded when its files change.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReloadStatus {
    /// How often changed files were taken into use; 1 after the first load.
    pub generation: u64,
    /// Why the files that were checked last are not in use; `None` if they are.
    pub error: Option<TlsError>,
    /// Why peers would reject the own certificate that is in use: it is expired, or has failed its
    /// [`Trial`](super::Trial).
    pub flaw: Option<TlsError>,
    /// When the first certificate of the own chain that is in use expires; `None` without one.
    pub expires: Option<SystemTime>,
    /// The first expiry that matters: on the path from the own certificate to its root in the CA
    /// files, or for a server that of the last CA certificate for its clients. Certificates that
    /// are on no such path do not count.
    pub first_expiry: Option<Expiry>,
    /// The own certificate that is in use, as peers see it.
    pub identity: Option<PeerIdentity>,
}

impl ReloadStatus {
    fn new(generation: u64, assessment: Assessment) -> ReloadStatus {
        let Assessment { expires, first_expiry, identity, flaw } = assessment;
        ReloadStatus { generation, error: None, flaw, expires, first_expiry, identity }
    }
}

struct Loaded<C> {
    config: Arc<C>,
    /// Digest of the files that `config` was made from.
    digest: u64,
    /// Digest of the files when they were checked last; they may have been broken.
    seen: u64,
    status: ReloadStatus,
}

struct Files<C> {
    what: &'static str,
    recipe: Recipe<C>,
    loaded: Spin<Loaded<C>>,
    /// Serialises reloads, so that the last one to read the files also decides last.
    reloading: Mutex<()>,
}

/// A configuration and the fiber that checks its files. The fiber ends with the last handle.
pub(super) struct Reloading<C> {
    files: Arc<Files<C>>,
    interval: Option<Duration>,
    /// Dropped with this struct, which ends the fiber. `None` until the fiber is started.
    watcher: Spin<Option<oneshot::Sender<()>>>,
}

impl<C: Send + Sync + 'static> Reloading<C> {
    /// Loads for the first time. The files are checked every `interval` once [`watch`](Self::watch)
    /// has found a runtime.
    pub(super) fn new(
        what: &'static str,
        interval: Option<Duration>,
        recipe: Recipe<C>,
    ) -> Result<Reloading<C>, TlsError> {
        let mut reader = Reader::default();
        let (config, assessment) = recipe(&mut reader)?;
        let digest = reader.digest();
        let status = ReloadStatus::new(1, assessment);
        let loaded = Spin::new(Loaded { config: Arc::new(config), digest, seen: digest, status });
        let files = Arc::new(Files { what, recipe, loaded, reloading: Mutex::new(()) });
        let reloading = Reloading { files, interval, watcher: Spin::new(None) };
        // Otherwise the first connection after a long time would get an expired certificate.
        reloading.watch();
        Ok(reloading)
    }

    pub(super) fn current(&self) -> Arc<C> {
        self.files.loaded.lock(|loaded| Arc::clone(&loaded.config))
    }

    pub(super) fn status(&self) -> ReloadStatus {
        self.files.loaded.lock(|loaded| loaded.status.clone())
    }

    pub(super) fn reload(&self) -> Result<bool, TlsError> {
        self.files.reload(Duration::ZERO)
    }

    /// Starts the fiber unless it runs, if there is a runtime and a file to check.
    pub(super) fn watch(&self) {
        let (Some(interval), Some(runtime)) = (self.interval, Handle::try_current()) else {
            return;
        };
        let (sender, receiver) = oneshot::channel();
        let start = self.watcher.lock(|watcher| {
            // The fiber ended with its runtime.
            let start = watcher.as_ref().is_none_or(oneshot::Sender::is_closed);
            if start {
                *watcher = Some(sender);
            }
            start
        });
        if start {
            let files = Arc::clone(&self.files);
            let builder = FiberBuilder::new().name(format!("rpc watch over {}", files.what));
            drop(runtime.spawn_with(builder, move || files.follow(interval, &receiver)));
        }
    }
}

impl<C> fmt::Debug for Reloading<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.files.loaded.lock(|loaded| loaded.status.clone());
        f.debug_struct("Reloading").field("interval", &self.interval).field("status", &status).finish()
    }
}

impl<C> Files<C> {
    /// Body of the fiber, until the other end of `handles` is dropped.
    fn follow(&self, interval: Duration, handles: &oneshot::Receiver<()>) {
        while matches!(handles.recv_until(time::now() + interval), Err(RecvTimeoutError::Timeout)) {
            // Reported once for each state of the files, not at each check.
            let seen = self.loaded.lock(|loaded| loaded.seen);
            match self.reload(SETTLE) {
                Ok(true) => tracing::info!("{} was reloaded", self.what),
                Ok(false) => {}
                Err(error) if self.loaded.lock(|loaded| loaded.seen) != seen => {
                    tracing::warn!(%error, "{} was not reloaded, the old one stays in use", self.what);
                }
                Err(_) => {}
            }
        }
    }

    /// Checks the files; returns whether changed ones are in use now. Files that were written to
    /// within `settle` are left for the next check.
    fn reload(&self, settle: Duration) -> Result<bool, TlsError> {
        let _turn = self.reloading.lock();
        let mut reader = Reader::default();
        let outcome = (self.recipe)(&mut reader).map(|(config, assessment)| (Arc::new(config), assessment));
        if reader.is_fresh(settle) {
            return Ok(false);
        }
        let digest = reader.digest();
        let (is_same, status) = self.loaded.lock(|loaded| (loaded.digest == digest, loaded.status.clone()));
        let is_sound = status.flaw.is_none();
        let (config, assessment) = match outcome {
            Ok((_, Assessment { flaw: Some(error), .. })) if is_sound && !is_same => {
                return self.refuse(digest, error);
            }
            Err(error) => return self.refuse(digest, error),
            Ok(made) => made,
        };
        // Unchanged files get a flaw when their certificate expires.
        if let Some(flaw) = assessment.flaw.as_ref().filter(|_| is_sound || !is_same) {
            tracing::warn!(%flaw, "{} has a certificate that peers reject", self.what);
        }
        let status = ReloadStatus::new(status.generation + u64::from(!is_same), assessment);
        // The old configuration is dropped outside the lock.
        let _old = self.loaded.lock(|loaded| {
            let config = if is_same { Arc::clone(&loaded.config) } else { config };
            std::mem::replace(loaded, Loaded { config, digest, seen: digest, status })
        });
        Ok(!is_same)
    }

    /// Records why the files with this digest are not used.
    fn refuse(&self, digest: u64, error: TlsError) -> Result<bool, TlsError> {
        self.loaded.lock(|loaded| (loaded.seen, loaded.status.error) = (digest, Some(error.clone())));
        Err(error)
    }
}
