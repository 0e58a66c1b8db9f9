//! The connection to the server, and the options of every call.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use fiber_rpc::tls::ClientTls;
use fiber_rpc::{CallOptions, Channel, ChannelConfig};
use fiber_runtime::net::TcpStream;
use fiber_runtime::time;

use crate::arguments::Target;
use crate::failure::Failure;

/// A channel to the server, and the options of the command line.
pub(crate) struct Connection {
    channel: Channel,
    deadline: Duration,
    metadata: Vec<(String, String)>,
}

impl Connection {
    pub(crate) fn new(target: &Target) -> Result<Connection, Failure> {
        let address = resolve(&target.address, target.deadline)?;
        let tls = tls(target)?;
        // The attempt must end before the call does, or the call cannot report its cause. On a busy
        // machine the attempt begins late, by a time that does not depend on the deadline.
        let connect_timeout = target.deadline - (target.deadline / 2).min(Duration::from_secs(1));
        let config = ChannelConfig { tls, connect_timeout, ..ChannelConfig::default() };
        Ok(Connection {
            channel: Channel::new(address, config),
            deadline: target.deadline,
            metadata: target.metadata.clone(),
        })
    }

    pub(crate) fn channel(&self) -> &Channel {
        &self.channel
    }

    /// The time limit of a call.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Returns the options of a call that begins now.
    pub(crate) fn options(&self) -> CallOptions {
        let options = CallOptions::within(self.deadline);
        self.metadata
            .iter()
            .fold(options, |options, (name, value)| options.metadata(name.clone(), value.clone()))
    }

    pub(crate) fn close(&self) {
        self.channel.close();
    }
}

fn resolve(address: &str, timeout: Duration) -> Result<SocketAddr, Failure> {
    let failed = |source| Failure::Address { address: address.to_owned(), source };
    let found: Vec<SocketAddr> = address.to_socket_addrs().map_err(failed)?.collect();
    answering(&found, timeout).ok_or_else(|| failed(std::io::Error::other("the name has no address")))
}

/// Returns the only address, or the first of several that answers: `localhost` often stands for
/// `::1` as well, where the server may not listen.
fn answering(addresses: &[SocketAddr], timeout: Duration) -> Option<SocketAddr> {
    if addresses.len() > 1
        && let Ok(stream) = TcpStream::connect_until(addresses, Some(time::now() + timeout))
        && let Ok(peer) = stream.peer_addr()
    {
        return Some(peer);
    }
    // If it does not answer either, the call reports the reason.
    addresses.first().copied()
}

fn tls(target: &Target) -> Result<Option<ClientTls>, Failure> {
    let Some(authorities) = &target.tls_ca else { return Ok(None) };
    let mut builder = ClientTls::builder().root_file(authorities);
    if let Some(name) = &target.tls_name {
        builder = builder.server_name(name);
    }
    if let (Some(certificate), Some(key)) = (&target.tls_cert, &target.tls_key) {
        builder = builder.identity_files(certificate, key);
    }
    builder.build().map(Some).map_err(Failure::Tls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_several_addresses_leads_to_the_one_that_answers() {
        let runtime = crate::start_runtime().unwrap();
        runtime.block_on(|| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let here = listener.local_addr().unwrap();
            let nobody = SocketAddr::from(([127, 0, 0, 2], here.port()));
            let timeout = Duration::from_secs(5);
            assert_eq!(answering(&[nobody, here], timeout), Some(here));
            assert_eq!(answering(&[nobody], timeout), Some(nobody));
            assert_eq!(answering(&[], timeout), None);
        });
    }
}
