//! SIGHUP: a node reopens its log file, and reloads the settings that may change while it runs. It
//! also follows its `password_file` without a signal.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Mutex;
use fiber_runtime::sync::channel::{Receiver, RecvTimeoutError};
use fiber_runtime::{offload, time};
use kv_config::{Config, Settings};
use kv_listeners::resp;
use kv_node::auth::certificates::Certificates;
use kv_node::auth::users::Auth;
use kv_process::background::{Failures, Job};
use kv_process::logging;

use super::running::Running;

/// Pause between two reads of `password_file`.
const PASSWORD_PERIOD: Duration = Duration::from_secs(1);

/// The instance of [`Job::Reload`] that reports on the password.
const PASSWORD_JOB: u64 = 1;

/// Reloads at each hangup, until their sender is gone. Called in a fiber.
pub(crate) fn serve(reload: &Mutex<Reload>, hangups: &Receiver<()>) {
    loop {
        match hangups.recv_until(time::now() + PASSWORD_PERIOD) {
            Ok(()) => reload.lock().run(),
            Err(RecvTimeoutError::Timeout) => reload.lock().follow_password(),
            Err(_) => return,
        }
    }
}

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
    /// Why the password of the configuration is not in force.
    pub(crate) password_error: Option<String>,
}

impl Reload {
    /// Takes the parts of a node that has started again in this process.
    pub(crate) fn follow(&mut self, running: &Running) {
        self.failures = running.node.group.failures.clone();
        self.auth = Arc::clone(&running.node.requests.auth);
        self.certificates = Arc::clone(&running.node.requests.certificates);
        self.resp = running.resp.as_ref().map(|(handle, _)| handle.clone());
    }

    /// Reads everything again. What cannot be read stays as it was. Called in a fiber.
    fn run(&mut self) {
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
        self.settings.password.clone_from(&settings.password);
        self.settings.password_file.clone_from(&settings.password_file);
        self.reload_password();
        self.certificates.reload_certificates();
        self.failures.set(Job::Certificates, self.certificates.certificate_error());
        match self.password_error {
            None => tracing::info!("reloaded the log level, the password and the certificates"),
            Some(_) => tracing::info!("reloaded the log level and the certificates, but not the password"),
        }
        let running = &self.settings;
        let secret = offload(|| settings.read_cluster_secret()).ok();
        let of_access = [
            ("the cluster secret", secret.as_ref() != Some(self.auth.configured_secret())),
            ("protected_mode", settings.protected_mode != running.protected_mode),
            ("tls_cert", settings.has_tls() != running.has_tls()),
            ("tls_clients", settings.tls_clients != running.tls_clients),
            ("rename_commands", settings.rename_commands != running.rename_commands),
        ];
        for (key, _) in of_access.into_iter().filter(|(_, has_changed)| *has_changed) {
            let reason = format!("{key} has changed: it takes effect after a restart");
            tracing::error!("{reason}");
            self.failures.set(Job::Reload, Some(reason));
        }
        let others = Settings { log_level: settings.log_level.clone(), ..self.settings.clone() };

        if others != settings {
            tracing::warn!("other keys of the configuration have changed: they take effect after a restart");
        }
    }

    fn follow_password(&mut self) {
        if self.settings.password_file.is_some() || self.password_error.is_some() {
            self.reload_password();
        }
    }

    /// Puts the password of the configuration in force, or reports why it is not.
    fn reload_password(&mut self) {
        let error = self.apply_password().err();
        if let Some(error) = error.as_ref().filter(|error| self.password_error.as_ref() != Some(error)) {
            tracing::error!(%error, "cannot reload the password; the old one stays in use");
        }
        let reason = error.as_ref().map(|_| "the password cannot be used, and the log says why".to_owned());
        self.failures.set_for(Job::Reload, PASSWORD_JOB, reason);
        self.password_error = error;
    }

    fn apply_password(&self) -> Result<(), String> {
        let settings = &self.settings;
        let password = offload(|| settings.client_password()).map_err(|error| error.to_string())?;
        if password != self.auth.conf_password() {
            if !self.auth.needs_password() {
                self.auth.check_closing()?;
            }
            if password.reveal().is_none() {
                self.auth.record_password()?;
            }
            self.auth.note_password(&password);
            self.resp.iter().for_each(|resp| resp.set_password(password.clone()));
            tracing::info!("the password of the configuration has changed");
        } else if self.password_error.is_none() {
            return Ok(());
        }
        self.auth.apply_password()
    }

    fn fail(&self, what: &str, error: impl Display) {
        tracing::error!(%error, "cannot reload {what}; the old one stays in use");
        self.failures.set(Job::Reload, Some(format!("{what} cannot be used, and the log says why")));
    }
}
