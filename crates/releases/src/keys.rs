//! Ed25519 keys: the private one with which `afdg deploy` signs, and the public ones that nodes trust.

use crate::Manifest;
use afdg_types::{access::fits, apps::check_app_name};
use aws_lc_rs::signature::{ED25519, ED25519_PUBLIC_KEY_LEN, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use data_encoding::BASE64;

/// Precedes the manifest in the signed message, so that a signature for another purpose is of no use.
const PURPOSE: &[u8] = b"afdg release manifest\0";
const PUBLIC_PREFIX: &str = "ed25519:";
const PEM_BEGIN: &str = "-----BEGIN PRIVATE KEY-----";
const PEM_END: &str = "-----END PRIVATE KEY-----";

pub struct SigningKey {
    pair: Ed25519KeyPair,
    /// The Base64 text of its file.
    encoded: String,
}

/// The content of a node's `deploy_keys`: lines with an app, a pattern of types and a public key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeployKeys(Vec<Line>);

#[derive(Debug, PartialEq, Eq)]
struct Line {
    app: String,
    types: String,
    key: Vec<u8>,
}

impl SigningKey {
    pub fn generate() -> Result<Self, String> {
        let pair = Ed25519KeyPair::generate().map_err(|_| "the system has no random numbers")?;
        let encoded = BASE64.encode(pair.to_pkcs8v1().map_err(|_| "the key can't be encoded")?.as_ref());
        Ok(Self { pair, encoded })
    }

    /// Reads PKCS #8 in PEM, as `openssl genpkey -algorithm ed25519` writes it too. An error quotes nothing of the text.
    pub fn from_pem(text: &str) -> Result<Self, String> {
        let Some((body, _)) = text.split_once(PEM_BEGIN).and_then(|(_, rest)| rest.split_once(PEM_END))
        else {
            return Err(match text.contains(PUBLIC_PREFIX) {
                true => "it has a public key, and signing needs the private one".to_owned(),
                false => format!("it lacks the line {PEM_BEGIN} or its end; 'afdg app key' makes a key"),
            });
        };
        let encoded: String = body.split_whitespace().collect();
        let document = BASE64.decode(encoded.as_bytes()).map_err(|_| "its key is damaged")?;
        let pair =
            Ed25519KeyPair::from_pkcs8(&document).map_err(|_| "its key is damaged, or is no Ed25519 key")?;
        Ok(Self { pair, encoded })
    }

    pub fn to_pem(&self) -> String {
        format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", self.encoded)
    }

    /// Returns `true` if a file with this content would reveal the key.
    pub fn is_in(&self, content: &[u8]) -> bool {
        // The first line of a PEM file has all secret bytes.
        let secret = &self.encoded.as_bytes()[..self.encoded.len().min(64)];
        content.windows(secret.len()).any(|window| window == secret)
    }

    /// Returns the line with which nodes trust this key for all types of an app.
    pub fn line_for(&self, app: &str) -> String {
        format!("{app} * {PUBLIC_PREFIX}{}", BASE64.encode(self.pair.public_key().as_ref()))
    }

    pub fn sign(&self, manifest: &[u8]) -> Vec<u8> {
        self.pair.sign(&[PURPOSE, manifest].concat()).as_ref().to_vec()
    }

    pub fn has_signed(&self, manifest: &[u8], signature: &[u8]) -> bool {
        is_signed_by(self.pair.public_key().as_ref(), manifest, signature)
    }
}

impl DeployKeys {
    /// Fails for any invalid line, because a missing key would stop its releases.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines = (1..).zip(text.lines()).filter_map(|(number, line)| {
            let words: Vec<&str> =
                line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            (!words.is_empty()).then(|| Line::parse(&words).map_err(|why| format!("line {number}: {why}")))
        });
        lines.collect::<Result<_, _>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the manifest if it belongs to `app`, and a key for this app and for each of its types has signed it.
    pub fn verify(&self, app: &str, manifest: &[u8], signature: &[u8]) -> Result<Manifest, String> {
        let mut lines: Vec<&Line> = self.0.iter().filter(|line| line.app == app).collect();
        let app = app.escape_debug();
        if lines.is_empty() {
            return Err(format!("the node's 'deploy_keys' has no key for the app {app}"));
        }
        lines.retain(|line| is_signed_by(&line.key, manifest, signature));
        let Some(first) = lines.first() else {
            return Err(format!("no key for {app} in the node's 'deploy_keys' has signed this release"));
        };
        let manifest = Manifest::decode(manifest)?;
        if manifest.settings.app != first.app {
            return Err(format!("the manifest belongs to the app {}, not to {app}", manifest.settings.app));
        }
        match manifest.types.iter().find(|name| !lines.iter().any(|line| fits(&line.types, name))) {
            Some(name) => Err(format!("the node's 'deploy_keys' does not allow this key the type {name}")),
            None => Ok(manifest),
        }
    }
}

impl Line {
    /// An error quotes nothing of the line, which may be part of a private key.
    fn parse(words: &[&str]) -> Result<Self, &'static str> {
        let &[app, types, key] = words else {
            return Err(
                "expected an app, a pattern of types and a public key, as 'afdg app key' prints them",
            );
        };
        if words.join(" ") == PEM_BEGIN {
            return Err("this is a private key; nodes need the line that 'afdg app key' prints");
        }
        check_app_name(app).map_err(|_| "the first word is no name of an app")?;
        if types.trim_end_matches('*').contains('*') {
            return Err("a pattern of types has a '*' only at its end");
        }
        let key = key.strip_prefix(PUBLIC_PREFIX).and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let key = key.filter(|key| key.len() == ED25519_PUBLIC_KEY_LEN);
        let key = key.ok_or("a public key is 'ed25519:' and 44 characters of Base64")?;
        Ok(Self { app: app.to_owned(), types: types.to_owned(), key })
    }
}

fn is_signed_by(key: &[u8], manifest: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, key).verify(&[PURPOSE, manifest].concat(), signature).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::tests::STORED;

    fn verify(lines: &str, app: &str, key: &SigningKey) -> Result<String, String> {
        let keys = DeployKeys::parse(lines).unwrap();
        keys.verify(app, STORED.as_bytes(), &key.sign(STORED.as_bytes()))
            .map(|manifest| manifest.settings.app)
    }

    #[test]
    fn a_key_signs_only_for_its_app_and_its_types() {
        let [key, other] = [(); 2].map(|()| SigningKey::generate().unwrap());
        let line = key.line_for("shop");
        let of_types = |types: &str| line.replace(" * ", &format!(" {types} "));
        for lines in [
            format!("# CI\n\n{}\n  {line}  # since May", other.line_for("shop")),
            of_types("shop.v1.*"),
            format!("{}\n{}", of_types("shop.v1.Cart"), of_types("shop.v1.Order")),
        ] {
            assert_eq!(verify(&lines, "shop", &key).as_deref(), Ok("shop"));
        }
        for (lines, app, expected) in [
            (key.line_for("bank"), "shop", "has no key for the app shop"),
            (key.line_for("bank"), "bank", "belongs to the app shop"),
            (other.line_for("shop"), "shop", "no key for shop"),
            (
                format!("{}\n{}", of_types("shop.v1.Cart"), other.line_for("shop")),
                "shop",
                "the type shop.v1.Order",
            ),
        ] {
            let error = verify(&lines, app, &key).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let changed = STORED.replace("256", "512");
        assert!(
            DeployKeys::parse(&line)
                .unwrap()
                .verify("shop", changed.as_bytes(), &key.sign(STORED.as_bytes()))
                .is_err()
        );
    }

    #[test]
    fn a_stored_signature_stays_valid() {
        // The seed is 32 times the byte 7.
        let pem = format!(
            "{PEM_BEGIN}\r\nMC4CAQAwBQYDK2VwBCIEIAcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH\r\n{PEM_END}"
        );
        let key = SigningKey::from_pem(&pem).unwrap();
        assert_eq!(key.line_for("shop"), "shop * ed25519:6kpsY+KcUgq+9VB7Ey7F+ZVHdq6+vnuSQh7qaRRG0iw=");
        assert_eq!(
            BASE64.encode(&key.sign(b"{}")),
            "9chTtEA3EKASdnUbrH8ZREWosHaVJHcc3QyDfynJjL7nHbf74mz72qNf2ZquqHg2vMnvhdAsAruJmH47FHPEAg=="
        );
        assert!(key.is_in(pem.as_bytes()) && !SigningKey::generate().unwrap().is_in(pem.as_bytes()));
    }

    #[test]
    fn an_error_reveals_nothing_of_a_private_key() {
        let key = SigningKey::generate().unwrap();
        let problem = DeployKeys::parse(&(key.to_pem() + &key.line_for("shop"))).unwrap_err();
        assert_eq!(problem, "line 1: this is a private key; nodes need the line that 'afdg app key' prints");
        assert!(
            SigningKey::from_pem(&key.line_for("shop")).is_err_and(|error| error.contains("a public key"))
        );
        assert!(
            SigningKey::from_pem(&key.to_pem().replace("MC4C", "MC4"))
                .is_err_and(|error| error == "its key is damaged")
        );
    }
}
