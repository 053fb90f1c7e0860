//! The names and the expiry in a certificate.

use afdg_types::Role;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};
use std::net::IpAddr;
use x509_parser::prelude::{CertificateRevocationList, FromDer, GeneralName, X509Certificate};

/// The domain of all servers' names. `internal` is reserved for private use.
const DOMAIN: &str = "afdg.internal";

/// Returns the DNS name in the certificates of the servers with a role.
pub fn server_name(role: Role, cluster: &str) -> String {
    format!("{role}.{cluster}.{DOMAIN}")
}

/// What a certificate says about its holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub uris: Vec<String>,
    pub common_name: Option<String>,
    pub serial_number: Vec<u8>,
    /// End of its validity, in seconds since the Unix epoch.
    pub expires_at_s: i64,
}

impl Certificate {
    /// Parses a certificate in DER format.
    pub fn parse(der: &[u8]) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        let common_name = parsed.subject().iter_common_name().find_map(|name| name.as_str().ok());
        let mut certificate = Self {
            common_name: common_name.map(str::to_owned),
            serial_number: parsed.raw_serial().to_vec(),
            expires_at_s: parsed.validity().not_after.timestamp(),
            ..Self::default()
        };
        let names = parsed.subject_alternative_name().map_err(|error| error.to_string())?;
        for name in names.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::DNSName(name) => certificate.dns_names.push((*name).to_owned()),
                GeneralName::URI(uri) => certificate.uris.push((*uri).to_owned()),
                GeneralName::IPAddress(bytes) => certificate.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        Ok(certificate)
    }

    /// Parses the first certificate of a text in PEM format.
    pub fn read(pem: &str) -> Result<Self, String> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| error.to_string())?;
        Self::parse(&der)
    }

    /// Returns `true` if the certificate is for this DNS name.
    pub fn covers(&self, name: &str) -> bool {
        let fits = |own: &str| match own.strip_prefix("*.") {
            Some(domain) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
            None => own.eq_ignore_ascii_case(name),
        };
        self.dns_names.iter().any(|own| fits(own))
    }

    /// Returns the name of the holder as a client: its first URI, otherwise its first DNS name, otherwise the common
    /// name.
    pub fn client_name(&self) -> Option<&str> {
        self.uris.first().or(self.dns_names.first()).or(self.common_name.as_ref()).map(String::as_str)
    }

    /// Returns the roles of the holder in a cluster.
    pub fn roles(&self, cluster: &str) -> Vec<Role> {
        let servers = self.dns_names.iter().filter_map(|name| server(name));
        servers.filter(|(_, of)| of == cluster).map(|(role, _)| role).collect()
    }

    /// Returns the cluster in which the holder has this role.
    pub fn cluster(&self, role: Role) -> Option<String> {
        let mut servers = self.dns_names.iter().filter_map(|name| server(name));
        servers.find(|(other, _)| *other == role).map(|(_, cluster)| cluster)
    }
}

/// Returns the certificate with this public key from a text in PEM format, in DER format.
pub fn certificate_of_key(pem: &str, public_key: &[u8]) -> Option<Vec<u8>> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok);
    let mut certificates = certificates.map(|certificate| certificate.to_vec());
    certificates.find(|der| {
        let parsed = X509Certificate::from_der(der);
        parsed.is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *public_key)
    })
}

/// Returns the serial numbers in a list of revoked certificates in PEM format.
pub fn revoked(pem: &str) -> Result<Vec<Vec<u8>>, String> {
    let der =
        CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).map_err(|error| error.to_string())?;
    let (_, list) = CertificateRevocationList::from_der(&der).map_err(|error| error.to_string())?;
    Ok(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()).collect())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Returns the role and the cluster in the DNS name of a server.
fn server(name: &str) -> Option<(Role, String)> {
    let name = name.to_ascii_lowercase();
    let (role, rest) = name.split_once('.')?;
    let cluster = rest.strip_suffix(DOMAIN)?.strip_suffix('.')?;
    let role = Role::ALL.into_iter().find(|known| known.name() == role)?;
    (!cluster.is_empty() && !cluster.contains('.')).then(|| (role, cluster.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str]) -> Certificate {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let key = rcgen::KeyPair::generate().unwrap();
        let signed = rcgen::CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
        Certificate::parse(signed.der()).unwrap()
    }

    #[test]
    fn a_name_states_the_role_and_the_cluster() {
        let one =
            certificate(&["grid.example", "extension.prod.afdg.internal", "Catalog.test.AFDG.internal"]);
        assert_eq!(one.roles("prod"), [Role::Extension]);
        assert_eq!(one.cluster(Role::Catalog), Some("test".to_owned()));
        assert_eq!(one.client_name(), Some("grid.example"));
    }

    #[test]
    fn similar_names_state_no_role() {
        let names = [
            "catalog.afdg.internal",
            "catalog..afdg.internal",
            "catalog.prod.eu.afdg.internal",
            "catalog.prod.afdg.internal.example",
            "catalog.prodafdg.internal",
            "operator.prod.afdg.internal",
            "*.prod.afdg.internal",
        ];
        for name in names {
            let found = server(name);
            assert_eq!(found, None, "{name}");
        }
    }
}
