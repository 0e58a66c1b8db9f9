//! Makes the ACL users of the store match `users`, through the Redis port of shard 0's leader.
//!
//! Only the hash of a user's password leaves the operator.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, cmd};
use ring::digest::{SHA256, digest};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::apply::{entry, read_secret};
use crate::cluster::{Cluster, REDIS_PORT, hex};
use crate::error::Error;
use crate::nodes::Credentials;
use crate::resource::User;

/// The time between two comparisons of the Secrets and the store, unless the spec changes.
const INTERVAL: Duration = Duration::from_secs(10);

/// The time of one comparison, with its changes. The next one continues.
const TIMEOUT: Duration = Duration::from_secs(10);

type Problem = Box<dyn std::error::Error + Send + Sync>;

/// What one comparison leaves for the next.
#[derive(Default)]
pub struct Users {
    /// The users that the operator may have created. The status keeps them across restarts.
    managed: BTreeSet<String>,
    /// The rules that were sent for a user, and the line of `ACL LIST` that resulted.
    applied: BTreeSet<(Vec<String>, String)>,
    /// The generation of the spec at the last comparison, and its time.
    compared: Option<(Option<i64>, Instant)>,
    problems: Vec<String>,
}

impl Users {
    /// Compares and corrects the users if that is due. `names` is the list in the status.
    ///
    /// # Errors
    /// The problems of the last comparison. One user's problem does not hold back the others.
    pub async fn advance(
        &mut self,
        cluster: &Cluster<'_>,
        credentials: &Credentials,
        leader: IpAddr,
        names: &mut Vec<String>,
    ) -> Result<(), Error> {
        let generation = cluster.resource.metadata.generation;
        if self.compared.is_none() {
            self.managed.extend(names.iter().cloned());
        }
        if self.compared.is_none_or(|(seen, time)| seen != generation || time.elapsed() >= INTERVAL) {
            self.problems.clear();
            let outcome = tokio::time::timeout(TIMEOUT, self.compare(cluster, credentials, leader)).await;
            if let Err(problem) = outcome.unwrap_or_else(|_| Err("timed out".into())) {
                self.problems
                    .push(format!("cannot manage the users at {leader}, port {REDIS_PORT}: {problem}"));
            }
            self.compared = Some((generation, Instant::now()));
        }
        *names = self.managed.iter().cloned().collect();
        if self.problems.is_empty() { Ok(()) } else { Err(Error::Invalid(self.problems.join("; "))) }
    }

    async fn compare(
        &mut self,
        cluster: &Cluster<'_>,
        credentials: &Credentials,
        leader: IpAddr,
    ) -> Result<(), Problem> {
        let wanted = &cluster.spec.users;
        if wanted.is_empty() && self.managed.is_empty() {
            return Ok(());
        }
        let mut store = connect(cluster, credentials, leader).await?;
        for name in self.managed.clone().iter().filter(|name| wanted.iter().all(|user| user.name != **name)) {
            cmd("ACL").arg("DELUSER").arg(name).exec_async(&mut store).await?;
            self.managed.remove(name);
            cluster.publish("Normal", "DeleteUser", &format!("deleted the user {name}")).await;
        }
        let mut lines = list(&mut store).await?;
        for user in wanted {
            let name = &user.name;
            let rules =
                match read_secret(cluster, &user.password_secret).await.and_then(|it| entry(&it, "password"))
                {
                    Ok(password) => rules(user, &password),
                    Err(error) => {
                        self.problems.push(format!("user {name}: {error}"));
                        continue;
                    }
                };
            let before = line_of(&lines, name);
            if self.applied.contains(&(rules.clone(), before.clone())) {
                continue;
            }
            let is_new = self.managed.insert(name.clone());
            match cmd("ACL").arg("SETUSER").arg(&rules).exec_async(&mut store).await {
                Err(error) if error.kind() == redis::ServerErrorKind::ResponseError.into() => {
                    self.problems.push(format!("user {name}: {}", error.detail().unwrap_or("refused")));
                    self.managed.retain(|known| known != name || !is_new);
                    continue;
                }
                result => result?,
            }
            lines = list(&mut store).await?;
            let after = line_of(&lines, name);
            if after != before {
                cluster.publish("Normal", "SetUser", &format!("set the user {name}")).await;
            }
            self.applied.retain(|(rules, _)| rules[0] != *name);
            self.applied.insert((rules, after));
        }
        self.applied.retain(|(rules, _)| self.managed.contains(&rules[0]));
        Ok(())
    }
}

/// The arguments of `ACL SETUSER`, which begin with the name.
fn rules(user: &User, password: &[u8]) -> Vec<String> {
    let hash = format!("#{}", hex(digest(&SHA256, first_line(password)).as_ref()));
    let rules = [&user.name, "reset", "on", &hash].into_iter().chain(user.rules.split_whitespace());
    rules.map(str::to_owned).collect()
}

/// A password is the first line of its Secret, as with `password_file`.
fn first_line(secret: &[u8]) -> &[u8] {
    secret.split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default()
}

async fn list(store: &mut MultiplexedConnection) -> Result<Vec<Vec<u8>>, Problem> {
    Ok(cmd("ACL").arg("LIST").query_async(store).await?)
}

/// The line of a user in `ACL LIST`; empty if the user does not exist.
fn line_of(lines: &[Vec<u8>], name: &str) -> String {
    let line = lines.iter().find(|line| line.starts_with(format!("user {name} ").as_bytes()));
    line.map(|line| String::from_utf8_lossy(line).into_owned()).unwrap_or_default()
}

/// Connects and logs in as `default`.
async fn connect(
    cluster: &Cluster<'_>,
    credentials: &Credentials,
    address: IpAddr,
) -> Result<MultiplexedConnection, Problem> {
    let stream = TcpStream::connect((address, REDIS_PORT)).await?;
    let mut store = match &credentials.tls {
        None => client(stream).await?,
        Some(_) => {
            let name = ServerName::try_from(cluster.tls_name())?;
            client(TlsConnector::from(Arc::new(credentials.client_tls())).connect(name, stream).await?)
                .await?
        }
    };
    cmd("AUTH").arg(first_line(&credentials.password)).exec_async(&mut store).await?;
    Ok(store)
}

async fn client(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<MultiplexedConnection, Problem> {
    let info = RedisConnectionInfo::default().set_skip_set_lib_name();
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let (store, driver) = MultiplexedConnection::new_with_config(&info, stream, config).await?;
    // The task ends when the connection is dropped.
    tokio::spawn(driver);
    Ok(store)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_reset_and_gets_only_the_hash_of_the_first_line() {
        let user = User { name: "shop".into(), password_secret: "s".into(), rules: " ~a:*\n +get".into() };
        let hash = "#ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(rules(&user, b"abc\n"), ["shop", "reset", "on", hash, "~a:*", "+get"]);
    }
}
