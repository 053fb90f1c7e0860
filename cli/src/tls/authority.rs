//! A certificate authority in a folder.
//!
//! | file | content |
//! | --- | --- |
//! | `ca.crt`, `ca.key` | the authority |
//! | `.gitignore` | keeps the keys out of Git |
//! | `crl.pem` | revoked certificates, if there are any |
//! | `catalog/`, `region-node/`, `extension/` | certificates of the servers, one folder per role |
//! | `clients/NAME/` | certificates of clients |
//! | `serial-numbers/NAME` | serial numbers of all certificates issued to a client, one per line |

use afdg_runtime::read_text;
use afdg_tls::{CA, CERTIFICATE, Certificate, KEY, REVOKED, server_name};
use afdg_types::Role;
use anyhow::Context;
use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType,
    SerialNumber,
};
use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};
use time::{Duration, OffsetDateTime};

/// The authority's private key.
const CA_KEY: &str = "ca.key";
/// Folder of the clients' certificates.
const CLIENTS: &str = "clients";
/// Folder of the files with serial numbers.
const SERIAL_NUMBERS: &str = "serial-numbers";
/// Validity of the authority, in days.
const CA_DAYS: i64 = 3_650;
/// Certificates are valid from this time before now, for servers whose clocks are behind.
const CLOCKS_BEHIND: Duration = Duration::hours(1);

/// A certificate authority that signs certificates for the servers and clients of a cluster.
pub(super) struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate of the authority.
pub(super) struct Issued {
    /// Path below the authority's folder.
    pub(super) folder: PathBuf,
    pub(super) certificate: Certificate,
}

impl Authority {
    /// Creates an authority for a new cluster.
    pub(super) fn create(folder: &Path, cluster: &str) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)
            .with_context(|| format!("can't create the folder {}", folder.display()))?;
        // In a folder with other files, this would hide those too.
        if fs::read_dir(folder).is_ok_and(|mut files| files.next().is_none()) {
            write(&folder.join(".gitignore"), "# This folder has private keys.\n*\n")?;
        }
        let key = KeyPair::generate()?;
        let mut params = validity(CA_DAYS);
        // Lists of revoked certificates are found by the authority's name, so a cluster's next authority needs another one.
        let id = HEXLOWER.encode(&params.key_identifier(&key)[..4]);
        params.distinguished_name.push(DnType::CommonName, format!("AFDG cluster {cluster} {id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // The key first: it must never replace an existing one.
        write_secret(&folder.join(CA_KEY), &key.serialize_pem(), true)?;
        write(&folder.join(CA), &params.self_signed(&key)?.pem())?;
        Ok(Self { folder: folder.to_owned(), issuer: Issuer::new(params, key) })
    }

    pub(super) fn open(folder: &Path) -> anyhow::Result<Self> {
        let key = KeyPair::from_pem(&read(&folder.join(CA_KEY))?)
            .with_context(|| format!("{} contains no private key", folder.join(CA_KEY).display()))?;
        // The file may also contain other authorities, which servers trust too.
        let own = afdg_tls::certificate_of_key(&read(&folder.join(CA))?, key.public_key_raw());
        let own =
            own.with_context(|| format!("{} lacks the certificate of {CA_KEY}", folder.join(CA).display()))?;
        let issuer = Issuer::from_ca_cert_der(&own.into(), key)
            .with_context(|| format!("{} contains no certificate authority", folder.join(CA).display()))?;
        Ok(Self { folder: folder.to_owned(), issuer })
    }

    /// Issues a certificate for all servers with a role. `hosts` are DNS names and addresses at which clients reach the
    /// servers.
    pub(super) fn issue_server(
        &self,
        role: Role,
        cluster: &str,
        hosts: &[String],
        days: u32,
    ) -> anyhow::Result<Issued> {
        let mut params =
            CertificateParams::new(hosts).context("a host is neither a DNS name nor an address")?;
        params.subject_alt_names.insert(0, SanType::DnsName(server_name(role, cluster).try_into()?));
        params.distinguished_name.push(DnType::CommonName, format!("AFDG {role}"));
        self.issue(Path::new(role.name()), params, days)
    }

    /// Issues a certificate for a client.
    pub(super) fn issue_client(&self, name: &str, days: u32) -> anyhow::Result<Issued> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        self.issue(&Path::new(CLIENTS).join(name), params, days)
    }

    /// Replaces a certificate by a new one with the same names and a new key.
    pub(super) fn renew(&self, issued: &Issued, days: u32) -> anyhow::Result<Issued> {
        let mut params = CertificateParams::default();
        let Certificate { dns_names, addresses, common_name, .. } = &issued.certificate;
        for name in dns_names {
            params.subject_alt_names.push(SanType::DnsName(name.as_str().try_into()?));
        }
        params.subject_alt_names.extend(addresses.iter().copied().map(SanType::IpAddress));
        if let Some(name) = common_name {
            params.distinguished_name.push(DnType::CommonName, DnValue::Utf8String(name.clone()));
        }
        self.issue(&issued.folder, params, days)
    }

    fn issue(&self, below: &Path, names: CertificateParams, days: u32) -> anyhow::Result<Issued> {
        let folder = self.folder.join(below);
        fs::create_dir_all(&folder)
            .with_context(|| format!("can't create the folder {}", folder.display()))?;
        let mut params = validity(days.into());
        params.subject_alt_names = names.subject_alt_names;
        params.distinguished_name = names.distinguished_name;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !below.starts_with(CLIENTS) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let signed = params.signed_by(&key, &self.issuer)?;
        let certificate = Certificate::parse(signed.der()).map_err(anyhow::Error::msg)?;
        if let Ok(client) = below.strip_prefix(CLIENTS) {
            // First, so that there is no certificate that can't be revoked.
            self.record_serial_number(client, &certificate)?;
        }
        // A server that reads one new and one old file rejects both and tries again.
        write(&folder.join(CA), &read(&self.folder.join(CA))?)?;
        write_secret(&folder.join(KEY), &key.serialize_pem(), false)?;
        write(&folder.join(CERTIFICATE), &signed.pem())?;
        Ok(Issued { folder: below.to_owned(), certificate })
    }

    /// Records the serial number of a client's new certificate, and of the one that it replaces.
    fn record_serial_number(&self, client: &Path, new: &Certificate) -> anyhow::Result<()> {
        let folder = self.folder.join(SERIAL_NUMBERS);
        let replaced =
            fs::File::open(self.folder.join(CLIENTS).join(client).join(CERTIFICATE)).and_then(read_text).ok();
        let replaced = replaced.and_then(|text| Certificate::read(&text).ok());
        let mut lines = String::new();
        for certificate in replaced.iter().chain([new]) {
            lines.push_str(&HEXLOWER.encode(&certificate.serial_number));
            lines.push('\n');
        }
        let file = folder.join(client);
        let opened = fs::create_dir_all(&folder)
            .and_then(|()| fs::OpenOptions::new().create(true).append(true).open(&file));
        let written = opened.and_then(|mut file| file.write_all(lines.as_bytes()));
        written.with_context(|| format!("can't write {}", file.display()))
    }

    /// Returns the serial numbers of all certificates issued to a client.
    fn serial_numbers_of(&self, client: &str) -> anyhow::Result<Vec<Vec<u8>>> {
        let text = read(&self.folder.join(SERIAL_NUMBERS).join(client))
            .with_context(|| format!("this authority has issued no certificate to {client}"))?;
        let numbers: Result<Vec<_>, _> = text.lines().map(|line| HEXLOWER.decode(line.as_bytes())).collect();
        numbers.with_context(|| format!("the file with the serial numbers of {client} is damaged"))
    }

    /// Returns all certificates in the folders, sorted by path.
    pub(super) fn issued(&self) -> anyhow::Result<Vec<Issued>> {
        let mut folders: Vec<_> = Role::ALL.iter().map(|role| PathBuf::from(role.name())).collect();
        let clients = self.folder.join(CLIENTS);
        if clients.exists() {
            for entry in fs::read_dir(&clients)? {
                folders.push(Path::new(CLIENTS).join(entry?.file_name()));
            }
        }
        folders.retain(|folder| self.folder.join(folder).join(CERTIFICATE).exists());
        folders.sort();
        let issued = folders.into_iter().map(|folder| {
            let file = self.folder.join(&folder).join(CERTIFICATE);
            let certificate = Certificate::read(&read(&file)?)
                .map_err(|error| anyhow::anyhow!("{}: {error}", file.display()))?;
            Ok(Issued { folder, certificate })
        });
        issued.collect()
    }

    /// Revokes all certificates of a client, also replaced ones, and deletes the client's folder. Copies the list of revoked
    /// certificates to all servers' folders.
    pub(super) fn revoke(&self, client: &str) -> anyhow::Result<()> {
        let now = OffsetDateTime::now_utc();
        let file = self.folder.join(REVOKED);
        let mut serial_numbers = if file.exists() {
            afdg_tls::revoked(&read(&file)?)
                .map_err(|error| anyhow::anyhow!("{} is damaged: {error}", file.display()))?
        } else {
            Vec::new()
        };
        serial_numbers.extend(self.serial_numbers_of(client)?);
        serial_numbers.sort();
        serial_numbers.dedup();
        let revoked_certs = serial_numbers.iter().map(|number| RevokedCertParams {
            serial_number: SerialNumber::from_slice(number),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now - CLOCKS_BEHIND,
            next_update: now + Duration::days(CA_DAYS),
            crl_number: SerialNumber::from(now.unix_timestamp().unsigned_abs()),
            issuing_distribution_point: None,
            revoked_certs: revoked_certs.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let signed = list.signed_by(&self.issuer).context(
            "the authority can't sign a list of revoked certificates; remove the client's access rules instead",
        )?;
        let list = signed.pem()?;
        write(&file, &list)?;
        for role in Role::ALL {
            let folder = self.folder.join(role.name());
            if folder.exists() {
                write(&folder.join(REVOKED), &list)?;
            }
        }
        let folder = self.folder.join(CLIENTS).join(client);
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("can't delete {}", folder.display()))
            }
            _ => Ok(()),
        }
    }
}

/// Returns parameters with this validity, and without names.
fn validity(days: i64) -> CertificateParams {
    let now = OffsetDateTime::now_utc();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = now - CLOCKS_BEHIND;
    params.not_after = now + Duration::days(days);
    params
}

fn read(file: &Path) -> anyhow::Result<String> {
    fs::File::open(file).and_then(read_text).with_context(|| format!("can't read {}", file.display()))
}

/// Replaces a file at once, so that a server never reads half of it.
fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    let new = file.with_extension("new");
    let written = fs::write(&new, text).and_then(|()| fs::rename(&new, file));
    written.with_context(|| format!("can't write {}", file.display()))
}

/// Like [`write`], for a file that only its owner may read. With `is_first`, fails if the file exists.
fn write_secret(file: &Path, text: &str, is_first: bool) -> anyhow::Result<()> {
    let create = |file: &Path| {
        let mut options = fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o600).open(file)?.write_all(text.as_bytes())
    };
    let written = if is_first {
        create(file)
    } else {
        let new = file.with_extension("new-key");
        // It exists if an earlier command was interrupted, perhaps with other permissions.
        let removed = match fs::remove_file(&new) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        removed.and_then(|()| create(&new)).and_then(|()| fs::rename(&new, file))
    };
    written.with_context(|| format!("can't write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_runtime::{Audience, Net, World};
    use afdg_tls::{Clients, Folders, TlsNet};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_cluster_can_change_its_authority_after_a_revocation() {
        let folder = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
        let issue = |authority: &Authority, role| authority.issue_server(role, "prod", &[], 1).unwrap();
        let authority = Authority::create(&old, "prod").unwrap();
        issue(&authority, Role::RegionNode);
        authority.issue_client("lost", 1).unwrap();
        authority.revoke("lost").unwrap();
        issue(&Authority::create(&new, "prod").unwrap(), Role::Catalog);

        // Until all servers have new certificates, each trusts both authorities and keeps the list.
        let both = format!("{}{}", read(&old.join(CA)).unwrap(), read(&new.join(CA)).unwrap());
        let open = |folder: PathBuf, role| {
            write(&folder.join(CA), &both).unwrap();
            write(&folder.join(REVOKED), &read(&old.join(REVOKED)).unwrap()).unwrap();
            let folders = Folders { servers: folder, clients: Clients::SameCertificates };
            TlsNet::open(&World::real(), folders, role).unwrap()
        };
        let node = open(old.join("region-node"), Role::RegionNode);
        let catalog = open(new.join("catalog"), Role::Catalog);
        for (from, to, role) in [(&node, &catalog, Role::Catalog), (&catalog, &node, Role::RegionNode)] {
            let mut listener = to.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
            let address = listener.local_address().unwrap().to_string();
            let greet = async {
                let mut connection = listener.accept().await.unwrap();
                connection.write_all(b"!").await.unwrap();
                connection.flush().await.unwrap();
                std::future::pending::<()>().await
            };
            let connect = async { from.connect(&address, role).await.unwrap().read_u8().await.unwrap() };
            tokio::select! {
                () = greet => {}
                greeting = connect => assert_eq!(greeting, b'!'),
            }
        }
    }
}
