//! TLS for all connections of AFDG's servers.
//!
//! [`TlsNet`] wraps the system's sockets. Servers use it like plain sockets and learn from [`afdg_types::Remote`] who
//! is at the other end. [`Download`] reads documents from outside servers.
//!
//! # Names
//!
//! A server's certificate contains the DNS name `ROLE.CLUSTER.afdg.internal`, such as
//! `region-node.prod.afdg.internal`. It stands for the role and not for a machine, so a certificate stays valid if a
//! server moves. The name never needs to resolve. Servers accept each other only if their certificates name the same
//! cluster.
//!
//! # Files
//!
//! A folder contains the certificates in PEM format, under the names that Kubernetes and cert-manager use:
//!
//! | file | content |
//! | --- | --- |
//! | `tls.crt` | the server's certificate, followed by its intermediate certificates |
//! | `tls.key` | its private key |
//! | `ca.crt` | the certificate authorities that sign the certificates of servers and clients |
//! | `crl.pem` | optional: revoked certificates |
//!
//! The files are read again every [`afdg_runtime::RELOAD_EVERY`]. Changes apply to new connections. The certificates of
//! connected clients are verified again: see [`afdg_runtime::BoxIo::take_invalidated`]. A connection between servers is
//! closed if the other end is no longer trusted.

mod certificate;
mod download;
mod folder;
mod listener;
mod material;
mod net;
mod plaintext;
mod trust;

pub use certificate::{Certificate, certificate_of_key, revoked, server_name};
pub use download::{Download, DownloadError, is_protected};
pub use folder::{CA, CERTIFICATE, KEY, REVOKED, TlsError};
pub use net::{Clients, Folders, TlsNet};
pub use plaintext::TLS_REQUIRED;
