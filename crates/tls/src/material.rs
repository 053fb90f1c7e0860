//! Reads the three parts of a folder: the server's certificate with its key, the authorities, and the revocations.
//!
//! The parts are reloaded independently, so that a damaged file does not hold back a revocation in another one.

use crate::{
    certificate::{Certificate, server_name},
    folder::{CA, CERTIFICATE, KEY, REVOKED, TlsError, provider},
};
use afdg_types::Role;
use rustls::{
    CertRevocationListError, InconsistentKeys, RootCertStore,
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    server::{VerifierBuilderError, WebPkiClientVerifier},
    sign::CertifiedKey,
};
use std::{
    cmp::Reverse,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate, X509Error};

type Chain = Vec<CertificateDer<'static>>;
type Lists = Vec<CertificateRevocationListDer<'static>>;
/// The content of a file, or `None` if it does not exist.
type Content = Result<Option<Vec<u8>>, String>;

/// The content of a folder.
#[derive(PartialEq, Eq)]
pub(crate) struct Files {
    folder: PathBuf,
    certificate: Content,
    key: Content,
    ca: Content,
    revoked: Content,
}

/// The parts of a folder that are in use.
pub(crate) struct Material {
    pub(crate) folder: PathBuf,
    pub(crate) own: Arc<Own>,
    /// Empty if the folder has none, which only a folder for clients may.
    pub(crate) authorities: Chain,
    /// Newest first, because only the first list of each authority counts.
    pub(crate) revoked: Lists,
}

/// The server's certificate and its key.
pub(crate) struct Own {
    pub(crate) chain: Chain,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) certificate: Certificate,
}

/// The intact items of a file, and what is wrong with the rest.
struct Intact<T> {
    items: Vec<T>,
    problem: Option<TlsError>,
}

impl Material {
    /// Fails at the first problem. `role` is `None` for a folder that is only for clients.
    pub(crate) fn new(files: &Files, role: Option<Role>) -> Result<Self, TlsError> {
        let chain = files.chain(role)?;
        let authorities = files.authorities(role).whole()?;
        let revoked = newest_first(files.revoked(&authorities).whole()?);
        Ok(Self { folder: files.folder.clone(), own: files.own(chain)?, authorities, revoked })
    }

    /// Returns the intact parts of changed files, and adds what is wrong with the others to `problems`.
    pub(crate) fn reload(&self, files: &Files, role: Option<Role>, problems: &mut Vec<TlsError>) -> Self {
        let own = files.chain(role).and_then(|chain| files.own(chain)).unwrap_or_else(|problem| {
            problems.push(problem);
            Arc::clone(&self.own)
        });
        let Intact { items: mut authorities, problem } = files.authorities(role);
        if let Some(problem) = problem {
            // The damaged block may be the cluster's own authority, and a typo must not split the cluster.
            let is_all_damaged = authorities.is_empty();
            let kept = self.authorities.iter().filter(|last| is_all_damaged || has_issued(last, &own.chain));
            extend_once(&mut authorities, kept);
            problems.push(problem);
        }
        let Intact { items: mut revoked, problem } = files.revoked(&authorities);
        if let Some(problem) = problem {
            // Otherwise, a damaged file would make revoked certificates valid again.
            extend_once(&mut revoked, self.revoked.iter());
            problems.push(problem);
        }
        Self { folder: self.folder.clone(), own, authorities, revoked: newest_first(revoked) }
    }

    /// Returns `None` if there are no authorities.
    pub(crate) fn roots(&self) -> Option<Arc<RootCertStore>> {
        (!self.authorities.is_empty()).then(|| roots(&self.authorities))
    }

    pub(crate) fn error(&self, name: &str, problem: impl ToString) -> TlsError {
        TlsError::new(&self.folder.join(name), problem)
    }
}

impl Files {
    pub(crate) fn read(folder: &Path) -> Self {
        let read = |name: &str| match std::fs::read(folder.join(name)) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        };
        let [certificate, key, ca, revoked] = [CERTIFICATE, KEY, CA, REVOKED].map(read);
        Self { folder: folder.to_owned(), certificate, key, ca, revoked }
    }

    /// Returns the certificate chain, and what the server's own certificate says.
    fn chain(&self, role: Option<Role>) -> Result<(Chain, Certificate), TlsError> {
        let chain: Chain = self.items(CERTIFICATE, &self.certificate, "certificate", |_| Ok(())).whole()?;
        let own = chain.first().map_or(&[][..], |first| first.as_ref());
        let own = Certificate::parse(own).map_err(|problem| {
            self.error(CERTIFICATE, format!("the first certificate is damaged: {problem}"))
        })?;
        if let Some(role) = role.filter(|role| own.cluster(*role).is_none()) {
            let mut others = chain.iter().filter_map(|other| Certificate::parse(other).ok());
            if others.any(|other| other.cluster(role).is_some()) {
                return Err(self
                    .error(CERTIFICATE, "the server's certificate must come first, before its authorities"));
            }
            let name = server_name(role, "CLUSTER");
            let problem = format!(
                "the certificate is not for this server: it needs the DNS name {name}. 'afdg tls init' creates such certificates"
            );
            return Err(self.error(CERTIFICATE, problem));
        }
        Ok((chain, own))
    }

    fn own(&self, (chain, certificate): (Chain, Certificate)) -> Result<Arc<Own>, TlsError> {
        let text = self.text(KEY, &self.key)?;
        if text.contains("-----BEGIN ENCRYPTED ") || text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(self.error(KEY, "is encrypted; remove the passphrase with 'openssl pkey'"));
        }
        // The parser's errors don't quote the file, but nobody has to rely on that.
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
            .map_err(|_| self.error(KEY, "contains no private key in PEM format"))?;
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider()).map_err(|error| match error {
            rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
                self.error(KEY, format!("is not the key of the first certificate in {CERTIFICATE}"))
            }
            rustls::Error::InvalidCertificate(_) => self.error(CERTIFICATE, error),
            _ => self.error(KEY, error),
        })?;
        Ok(Arc::new(Own { chain, key, certificate }))
    }

    fn authorities(&self, role: Option<Role>) -> Intact<CertificateDer<'static>> {
        if self.ca == Ok(None) {
            let missing = "is missing: it contains the certificate authority of the cluster's servers";
            return Intact { items: Vec::new(), problem: role.map(|_| self.error(CA, missing)) };
        }
        self.items(CA, &self.ca, "certificate", |authority: &CertificateDer<'static>| {
            RootCertStore::empty().add(authority.clone()).map_err(|error| error.to_string())
        })
    }

    fn revoked(&self, authorities: &Chain) -> Intact<CertificateRevocationListDer<'static>> {
        if self.revoked == Ok(None) || authorities.is_empty() {
            return Intact { items: Vec::new(), problem: None };
        }
        self.items(REVOKED, &self.revoked, "list", |list| check_list(list, authorities))
    }

    /// Parses each PEM block of a file by itself. Blocks of other types are ignored.
    fn items<T: PemObject>(
        &self,
        name: &str,
        content: &Content,
        kind: &str,
        check: impl Fn(&T) -> Result<(), String>,
    ) -> Intact<T> {
        let text = match self.text(name, content) {
            Ok(text) => text,
            Err(problem) => return Intact { items: Vec::new(), problem: Some(problem) },
        };
        let (mut items, mut problem) = (Vec::new(), None);
        for (line, block) in blocks(&text) {
            let item = match T::from_pem_slice(block.as_bytes()) {
                Ok(item) => check(&item).map(|()| item),
                Err(pem::Error::NoItemsFound) if block.starts_with(BEGIN) => continue,
                Err(_) => Err("it is not in PEM format".to_owned()),
            };
            match item {
                Ok(item) => items.push(item),
                Err(why) => {
                    problem = problem.or(Some(format!("the {kind} at line {line} is damaged: {why}")))
                }
            }
        }
        let problem =
            problem.or_else(|| items.is_empty().then(|| format!("contains no {kind} in PEM format")));
        Intact { items, problem: problem.map(|problem| self.error(name, problem)) }
    }

    fn text(&self, name: &str, content: &Content) -> Result<String, TlsError> {
        let bytes = content.as_ref().map_err(|problem| self.error(name, problem))?;
        let bytes = bytes.as_deref().ok_or_else(|| self.error(name, "is missing"))?;
        // Comments may have any encoding, and a damaged byte must not hide the intact blocks.
        let (text, ..) = encoding_rs::UTF_8.decode(bytes);
        if bytes.starts_with(&[DER_SEQUENCE]) && !bytes.is_ascii() && !text.contains(BEGIN) {
            return Err(
                self.error(name, "is in the binary format DER; convert it to PEM, for example with openssl")
            );
        }
        // Files that were joined have a mark each.
        Ok(text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))
    }

    fn error(&self, name: &str, problem: impl ToString) -> TlsError {
        TlsError::new(&self.folder.join(name), problem)
    }
}

impl<T> Intact<T> {
    fn whole(self) -> Result<Vec<T>, TlsError> {
        self.problem.map_or(Ok(self.items), Err)
    }
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// The first byte of certificates, keys and lists in DER format.
const DER_SEQUENCE: u8 = 0x30;

/// Splits a text into PEM blocks, each with the number of its first line. A block may lack its beginning or its end.
fn blocks(text: &str) -> Vec<(usize, String)> {
    let mut blocks: Vec<(usize, String)> = Vec::new();
    let mut is_open = false;
    for (number, line) in (1..).zip(text.lines()) {
        if line.starts_with(BEGIN) || (!is_open && line.starts_with(END)) {
            blocks.push((number, String::new()));
            is_open = true;
        }
        if let Some((_, block)) = blocks.last_mut().filter(|_| is_open) {
            block.extend([line, "\n"]);
        }
        is_open &= !line.starts_with(END);
    }
    blocks
}

fn roots(authorities: &Chain) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    Arc::new(roots)
}

/// Fails if a list can't be parsed or its signature can't be verified. rustls would then refuse all certificates of the
/// list's authority.
fn check_list(der: &CertificateRevocationListDer<'static>, authorities: &Chain) -> Result<(), String> {
    let list = CertificateRevocationList::from_der(der).ok().map(|(_, list)| list);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(authorities), provider());
    verifier.with_crls([der.clone()]).build().map_err(|error| match (&list, error) {
        (None, _) => "it is incomplete, or not a list of revoked certificates".to_owned(),
        (Some(list), _) if list.extensions().is_empty() => {
            "it has no extensions; create a list of version 2, in OpenSSL with the setting crlnumber"
                .to_owned()
        }
        (_, VerifierBuilderError::InvalidCrl(CertRevocationListError::UnsupportedDeltaCrl)) => {
            "it is a delta list; use the complete list".to_owned()
        }
        (_, error) => error.to_string(),
    })?;
    let Some(list) = list else { return Ok(()) };
    let parsed = authorities.iter().filter_map(|authority| X509Certificate::from_der(authority).ok());
    let issuers: Vec<_> = parsed
        .map(|(_, authority)| authority)
        .filter(|authority| authority.subject().as_raw() == list.issuer().as_raw())
        .collect();
    let algorithms = provider().signature_verification_algorithms.all;
    let has_signed = |issuer: &X509Certificate<'_>| {
        let (key, signature) = (&issuer.public_key().subject_public_key.data, &list.signature_value.data);
        algorithms
            .iter()
            .any(|with| with.verify_signature(key, list.tbs_cert_list.as_ref(), signature).is_ok())
    };
    if issuers.is_empty() || issuers.iter().any(has_signed) {
        return Ok(());
    }
    let is_wrong = |issuer: &X509Certificate<'_>| {
        matches!(list.verify_signature(issuer.public_key()), Err(X509Error::SignatureVerificationError))
    };
    if issuers.iter().all(is_wrong) {
        return Err("its signature is wrong".to_owned());
    }
    Err("its signature has an unsupported algorithm, such as SHA-1; sign it with SHA-256".to_owned())
}

/// Returns `true` if the authority has signed a certificate of the chain.
fn has_issued(authority: &CertificateDer<'_>, chain: &Chain) -> bool {
    let Ok((_, authority)) = X509Certificate::from_der(authority) else { return false };
    let mut parsed = chain.iter().filter_map(|certificate| X509Certificate::from_der(certificate).ok());
    parsed.any(|(_, certificate)| certificate.verify_signature(Some(authority.public_key())).is_ok())
}

fn newest_first(mut lists: Lists) -> Lists {
    lists.sort_by_cached_key(|der| {
        let list = CertificateRevocationList::from_der(der).ok();
        Reverse(list.map(|(_, list)| (list.last_update().timestamp(), list.crl_number().cloned())))
    });
    lists
}

fn extend_once<'a, T: Clone + PartialEq + 'a>(items: &mut Vec<T>, more: impl Iterator<Item = &'a T>) {
    for item in more {
        if !items.contains(item) {
            items.push(item.clone());
        }
    }
}
