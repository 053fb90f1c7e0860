//! Reads the files of a client's folder of certificates.

use super::InvalidSetting;
use std::path::Path;

/// Returns the text of a file with certificates. Fails if there are none, for which a handshake would blame the server.
pub fn read_certificates(file: &Path) -> Result<String, InvalidSetting> {
    let text = read(file)?;
    if !text.contains("-----BEGIN CERTIFICATE-----") {
        return Err(invalid(file, "contains no certificate in PEM format"));
    }
    Ok(text)
}

/// Returns the text of a file with a private key.
pub fn read_key(file: &Path) -> Result<String, InvalidSetting> {
    let text = read(file)?;
    if text.contains("-----BEGIN ENCRYPTED ") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(invalid(file, "is encrypted; remove the passphrase with 'openssl pkey'"));
    }
    if !text.contains("PRIVATE KEY-----") {
        return Err(invalid(file, "contains no private key in PEM format"));
    }
    Ok(text)
}

fn read(file: &Path) -> Result<String, InvalidSetting> {
    let bytes = std::fs::read(file)
        .map_err(|error| InvalidSetting::Value(format!("can't read {}: {error}", file.display())))?;
    // The comments between the blocks may have any encoding.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    // Files that were joined have a mark each.
    Ok(text.replace('\u{feff}', ""))
}

fn invalid(file: &Path, problem: &str) -> InvalidSetting {
    InvalidSetting::Value(format!("{} {problem}", file.display()))
}
