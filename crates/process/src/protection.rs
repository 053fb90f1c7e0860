//! Whether a server protects its connections with TLS.

use crate::{Settings, SettingsError, environment};
use afdg_runtime::{OpenFiles, World};
use afdg_tls::{Clients, Folders, TlsNet};
use afdg_types::Role;
use std::{net::IpAddr, path::PathBuf, sync::Arc};

/// The settings in a server's configuration file.
#[derive(Debug, Default)]
pub struct ProtectionFile {
    pub tls: Option<PathBuf>,
    /// Only extensions have this setting.
    pub client_tls: Option<PathBuf>,
    pub plaintext: Option<bool>,
}

/// Whether a server uses TLS, and what it accepts otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protection {
    Tls(Folders),
    /// The server accepts only connections from its own machine.
    Loopback,
    Plaintext,
}

impl Protection {
    /// Resolves the protection of a server that listens on `listen`. Without TLS, `listen` must be a loopback address,
    /// unless the setting `plaintext` allows others.
    pub fn resolve(
        file: ProtectionFile,
        role: Role,
        listen: &str,
        settings: &mut Settings<'_>,
    ) -> Result<Self, SettingsError> {
        let servers: Option<PathBuf> = settings.optional("tls", file.tls, Some(environment::TLS), None)?;
        let clients: Option<PathBuf> = match role {
            Role::Extension => {
                settings.optional("client_tls", file.client_tls, Some(environment::CLIENT_TLS), None)?
            }
            Role::Catalog | Role::RegionNode => None,
        };
        let plaintext =
            settings.value("plaintext", file.plaintext, Some(environment::PLAINTEXT), Some(false))?;
        match servers {
            Some(servers) => match (role, plaintext, clients) {
                (_, false, None) => Ok(Self::Tls(Folders { servers, clients: Clients::SameCertificates })),
                (_, false, Some(folder)) => {
                    Ok(Self::Tls(Folders { servers, clients: Clients::Folder(folder) }))
                }
                (Role::Extension, true, None) => {
                    Ok(Self::Tls(Folders { servers, clients: Clients::Plaintext }))
                }
                (_, true, _) => settings.invalid("plaintext", "contradicts the setting for TLS"),
            },
            None if clients.is_some() => settings.invalid("client_tls", "needs the setting 'tls' too"),
            None if plaintext => Ok(Self::Plaintext),
            None => Self::Loopback.check_listen("listen", listen, settings).map(|()| Self::Loopback),
        }
    }

    /// Returns `true` if the setting `plaintext` is set.
    pub fn allows_plaintext(&self) -> bool {
        matches!(self, Self::Plaintext | Self::Tls(Folders { clients: Clients::Plaintext, .. }))
    }

    /// Returns `true` if a port at `address` has no TLS, and only programs on the same machine can reach it.
    pub fn is_plain_loopback(&self, address: &str) -> bool {
        !matches!(self, Self::Tls(_)) && is_loopback(address)
    }

    /// Checks that the server may listen on `address`, which is the value of the setting `name`.
    pub fn check_listen(
        &self,
        name: &str,
        address: &str,
        settings: &Settings<'_>,
    ) -> Result<(), SettingsError> {
        if *self != Self::Loopback || is_loopback(address) {
            return Ok(());
        }
        let problem = format!(
            "lets other machines connect to {address} without TLS: set 'tls' to a folder with certificates \
             ('afdg tls init' creates them), or allow it with 'plaintext = true'"
        );
        settings.invalid(name, problem)
    }

    /// Returns the environment of a server with this protection. Must be called within a tokio runtime.
    pub fn world(&self, role: Role) -> Result<World, SettingsError> {
        let world = World::real();
        OpenFiles::of_process().log(role);
        if cfg!(debug_assertions) {
            tracing::warn!(
                "this is a development build, which is slow; for production, build with --release"
            );
        }
        match self {
            Self::Tls(folders) => {
                let net = TlsNet::open(&world, folders.clone(), role);
                if folders.clients == Clients::Plaintext {
                    tracing::warn!("CLIENTS' CONNECTIONS ARE NOT ENCRYPTED, because 'plaintext' is set");
                }
                let net = net.map_err(|error| SettingsError(format!("TLS can't be used: {error}")))?;
                Ok(World { net: Arc::new(net), ..world })
            }
            Self::Loopback => Ok(world),
            Self::Plaintext => {
                tracing::warn!(
                    "CONNECTIONS ARE NOT ENCRYPTED, because 'plaintext' is set: anyone on the network can read and change \
                     all data"
                );
                Ok(world)
            }
        }
    }
}

/// Returns `true` if only programs on the same machine can connect to `address`, written `host:port`.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    ip.map_or(host.eq_ignore_ascii_case("localhost"), |ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn resolved(listen: &str, file: ProtectionFile) -> Result<Protection, String> {
        let mut settings = Settings::new(Path::new("c.toml"), &|_| None);
        Protection::resolve(file, Role::Extension, listen, &mut settings).map_err(|error| error.to_string())
    }

    #[test]
    fn other_machines_need_tls_or_an_explicit_exception() {
        for listen in ["127.0.0.1:1", "localhost:1", "[::1]:1", "127.9.9.9:1"] {
            assert_eq!(resolved(listen, ProtectionFile::default()), Ok(Protection::Loopback), "{listen}");
        }
        for listen in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "grid.example:1", "localhost.example:1"] {
            let error = resolved(listen, ProtectionFile::default()).unwrap_err();
            assert!(error.contains("without TLS") && error.contains("plaintext = true"), "{error}");
        }
        let plaintext = ProtectionFile { plaintext: Some(true), ..ProtectionFile::default() };
        assert_eq!(resolved("0.0.0.0:1", plaintext), Ok(Protection::Plaintext));
        let behind_a_proxy =
            ProtectionFile { tls: Some("t".into()), plaintext: Some(true), ..ProtectionFile::default() };
        let folders = Folders { servers: "t".into(), clients: Clients::Plaintext };
        assert_eq!(resolved("0.0.0.0:1", behind_a_proxy), Ok(Protection::Tls(folders)));
    }

    #[test]
    fn contradictions_are_refused() {
        let both = || Some("t".into());
        let both = ProtectionFile { tls: both(), plaintext: Some(true), client_tls: both() };
        assert!(resolved("0.0.0.0:1", both).unwrap_err().contains("'plaintext'"));
        let clients_only = ProtectionFile { client_tls: Some("t".into()), ..ProtectionFile::default() };
        assert!(resolved("127.0.0.1:1", clients_only).unwrap_err().contains("'client_tls'"));
    }
}
