//! Who the program logs in as: a user, or with the cluster secret an administrator.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use kv_client::Credentials;
use kv_config::{ClusterSecret, Config, Password, Settings};
use kv_transfer::terminal::CTRL_C;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

const USER_VARIABLE: &str = "KVCTL_USER";
const PASSWORD_VARIABLE: &str = "KVCTL_PASSWORD";
const SECRET_FILE_VARIABLE: &str = "KVCTL_SECRET_FILE";

#[derive(Args)]
#[command(
    next_help_heading = "Login to nodes with a password or a cluster secret (overrides the configuration file)"
)]
pub(crate) struct LoginArguments {
    /// Log in as this user of ACL SETUSER, with its permissions. The password comes from
    /// --password-file, KVCTL_PASSWORD, or the terminal [env: KVCTL_USER]
    #[arg(long, value_name = "NAME", global = true)]
    user: Option<String>,
    /// A file whose first line is the password; without a user, that of `default`
    #[arg(long, value_name = "FILE", global = true)]
    password_file: Option<PathBuf>,
    /// A file with the cluster secret, which gives all permissions [env: KVCTL_SECRET_FILE]
    #[arg(long, value_name = "FILE", global = true, conflicts_with_all = ["user", "password_file"])]
    secret_file: Option<PathBuf>,
}

impl LoginArguments {
    /// Returns the first of: the flags, the user of the environment, the secret of the conf file,
    /// that of the environment, `default` with the password of the environment, the secret beside
    /// the data directories, and `default` with the password of the conf file.
    ///
    /// # Errors
    /// A file cannot be read, or a user has no password.
    pub(crate) fn load(&self, config: Option<&Config>) -> Result<Credentials, String> {
        let unreadable =
            |error| format!("cannot read the cluster secret: {error}. A user logs in with --user");
        let from_file =
            |path: &Path| ClusterSecret::from_file(path).map(Credentials::Secret).map_err(unreadable);
        if let Some(path) = &self.secret_file {
            // clap does not compare a flag before the subcommand with one after it.
            if self.user.is_some() || self.password_file.is_some() {
                return Err("--secret-file cannot be used with --user or --password-file".to_owned());
            }
            return from_file(path);
        }
        let user = self.user.clone().or_else(|| variable(USER_VARIABLE));
        if user.is_none() && self.password_file.is_none() {
            if let Some(config) = config.filter(|config| config.settings.has_cluster_secret()) {
                return config.settings.credentials().map_err(unreadable);
            }
            if let Some(path) = variable(SECRET_FILE_VARIABLE) {
                return from_file(Path::new(&path));
            }
            if variable(PASSWORD_VARIABLE).is_none() {
                let credentials = config.map(|config| config.settings.credentials()).transpose();
                return Ok(credentials.map_err(unreadable)?.unwrap_or_default());
            }
        }
        let name = user.unwrap_or_else(|| "default".to_owned());
        Ok(Credentials::User { password: self.password(&name)?, name })
    }

    fn password(&self, user: &str) -> Result<Password, String> {
        if self.password_file.is_some() {
            let settings = Settings { password_file: self.password_file.clone(), ..Settings::default() };
            return settings.client_password().map_err(|error| format!("cannot read the password: {error}"));
        }
        // etcdctl takes NAME:PASSWORD.
        let user = &user.split_once(':').map_or(user.to_owned(), |(name, _)| format!("{name}:..."));
        let password = variable(PASSWORD_VARIABLE).map_or_else(|| ask(user), Ok).map_err(|error| {
            format!(
                "cannot ask for the password of {user}: {error}. Give --password-file or {PASSWORD_VARIABLE}"
            )
        })?;
        Ok(Password::new(&password))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a password from the terminal, without echo. Standard input may have the data of a command.
fn ask(user: &str) -> io::Result<String> {
    let mut terminal = std::fs::File::options().read(true).write(true).open("/dev/tty")?;
    let usual = tcgetattr(&terminal)?;
    let mut quiet = usual.clone();
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    quiet.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    quiet.special_codes[SpecialCodeIndex::VEOL] = CTRL_C;
    tcsetattr(&terminal, OptionalActions::Now, &quiet)?;
    let mut line = [0; 4096];
    let length = write!(terminal, "Password of {user}: ").and_then(|()| terminal.read(&mut line));
    tcsetattr(&terminal, OptionalActions::Now, &usual)?;
    writeln!(terminal)?;
    match line[..length?].strip_suffix(b"\n") {
        Some(password) => {
            String::from_utf8(password.to_vec()).map_err(|_| io::Error::other("it is not UTF-8"))
        }
        None => Err(io::ErrorKind::Interrupted.into()),
    }
}
