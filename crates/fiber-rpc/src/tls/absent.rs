//! The types of TLS in a program without the feature `tls`. They have no values, so every `Option`
//! of them is `None`, and settings have the same fields with and without the feature.

/// TLS for a channel. Needs the feature `tls`.
#[derive(Clone, Debug)]
pub enum ClientTls {}

/// TLS for a server. Needs the feature `tls`.
#[derive(Clone, Debug)]
pub enum ServerTls {}

/// The verified identity of a peer. Needs the feature `tls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerIdentity {}
