//! SIGHUP: a node reopens its log file, and reloads the settings that may change while it runs.

use std::fmt::Display;
use std::sync::Arc;

use fiber_runtime::offload;
use kv_config::{Config, Settings};
use kv_listeners::resp;
use kv_node::auth::certificates::Certificates;
use kv_node::auth::users::Auth;
use kv_process::background::{Failures, Job};
use kv_process::logging;

use super::running::Running;

/// Reads the configuration again.
pub(crate) type Read = Box<dyn FnMut() -> Result<Config, String> + Send>;

/// The parts of a node that reload settings.
pub(crate) struct Reload {
    pub(crate) read: Read,
    /// The settings of the start, with the password that was read last.
    pub(crate) settings: Settings,
    pub(crate) log: logging::Control,
    pub(crate) failures: Failures,
    pub(crate) auth: Arc<Auth>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) resp: Option<resp::ServerHandle>,
}

impl Reload {
    /// Takes the parts of a node that has started again in this process.
    pub(crate) fn follow(&mut self, running: &Running) {
        self.failures = running.node.group.failures.clone();
        self.auth = Arc::clone(&running.node.auth);
        self.certificates = Arc::clone(&running.node.certificates);
        self.resp = running.resp.as_ref().map(|(handle, _)| handle.clone());
    }

    /// Reads everything again. What cannot be read stays as it was. Called in a fiber.
    pub(crate) fn run(&mut self) {
        self.log.reopen();
        self.failures.clear(Job::Reload);
        let read = &mut self.read;
        let settings = match offload(read) {
            Ok(config) => config.settings,
            Err(error) => return self.fail("the configuration", error),
        };
        // A filter may have regular expressions, whose compiler needs the stack of a thread.
        if let Err(error) = offload(|| self.log.set_filter(&settings.log_level)) {
            self.fail("the log level", error);
        }
        match offload(|| settings.client_password()) {
            Ok(password) => {
                self.settings.password.clone_from(&settings.password);
                self.settings.password_file.clone_from(&settings.password_file);
                self.auth.note_password(&password);
                if let Some(resp) = &self.resp {
                    resp.set_password(password);
                }
            }
            Err(error) => self.fail("the password", error),
        }
        self.certificates.reload_certificates();
        tracing::info!("reloaded the log level, the password and the certificates");
        if offload(|| settings.read_cluster_secret()).ok().as_ref() != Some(self.auth.cluster_secret()) {
            tracing::warn!("the cluster secret has changed: it takes effect after a restart");
        }
        let others = Settings {
            password: settings.password.clone(),
            log_level: settings.log_level.clone(),
            password_file: settings.password_file.clone(),
            ..self.settings.clone()
        };

        if others != settings {
            tracing::warn!("other keys of the configuration have changed: they take effect after a restart");
        }
    }

    fn fail(&self, what: &str, error: impl Display) {
        tracing::error!(%error, "cannot reload {what}; the old one stays in use");
        self.failures.set(Job::Reload, Some(format!("{what} cannot be used, and the log says why")));
    }
}
