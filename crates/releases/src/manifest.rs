//! The description of a release, as JSON. Its signature covers the layers through their digests.

use crate::{Platform, Settings};
use afdg_types::{
    apps::{Digest, Layer},
    limits::{LAYER_BYTES_MAX, LAYER_UNPACKED_BYTES_MAX, MANIFEST_BYTES_MAX},
};
use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::BTreeSet;

const FORMAT: u32 = 1;

/// Stored for as long as a release is kept, and in backups. So a new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    format: u32,
    pub settings: Settings,
    pub types: BTreeSet<String>,
    pub source: Archive,
    pub dependencies: Option<Dependencies>,
}

/// A layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    #[serde(serialize_with = "write_digest", deserialize_with = "read_digest")]
    pub digest: Digest,
    pub bytes: u64,
    /// Each file and folder counts in whole blocks.
    pub unpacked_bytes: u64,
}

/// The content of `site-packages` or of `node_modules`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dependencies {
    pub archive: Archive,
    pub platform: Platform,
    /// The digest of the lock file and of all else from which they were installed. Empty if that is unknown.
    pub inputs: String,
}

impl Manifest {
    pub fn new(
        settings: Settings,
        types: BTreeSet<String>,
        source: Archive,
        dependencies: Option<Dependencies>,
    ) -> Self {
        Self { format: FORMAT, settings, types, source, dependencies }
    }

    pub fn encode(&self) -> Result<Vec<u8>, String> {
        let bytes = serde_json::to_vec(self).map_err(|error| error.to_string())?;
        if bytes.len() > MANIFEST_BYTES_MAX {
            return Err(format!(
                "the app's settings and the names of its types take {} bytes; at most {MANIFEST_BYTES_MAX}",
                bytes.len()
            ));
        }
        Ok(bytes)
    }

    /// Decodes and checks a manifest.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let unreadable = |error| format!("the manifest can't be read: {error}");
        let Head { format } = serde_json::from_slice(bytes).map_err(unreadable)?;
        if format != FORMAT {
            return Err(format!(
                "the manifest has format {format}, and this program knows {FORMAT}; upgrade it"
            ));
        }
        let manifest: Self = serde_json::from_slice(bytes).map_err(unreadable)?;
        manifest.settings.check()?;
        manifest.archives().try_for_each(|archive| archive.check())?;
        Ok(manifest)
    }

    /// Returns the source, and then the dependencies.
    pub fn archives(&self) -> impl Iterator<Item = Archive> + use<> {
        [self.source].into_iter().chain(self.dependencies.as_ref().map(|own| own.archive))
    }
}

impl Archive {
    /// Returns the layer with this content.
    pub fn layer(&self, id: u64) -> Layer {
        Layer { id, digest: self.digest, bytes: self.bytes }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let limits = [
            (self.bytes, LAYER_BYTES_MAX, "compressed"),
            (self.unpacked_bytes, LAYER_UNPACKED_BYTES_MAX, "unpacked"),
        ];
        match limits.into_iter().find(|(bytes, bytes_max, _)| bytes > bytes_max) {
            Some((_, bytes_max, how)) => Err(format!(
                "a layer has more than {} MiB when {how}; larger files belong in the nodes' image",
                bytes_max >> 20
            )),
            None => Ok(()),
        }
    }
}

/// Computes the digest of data that arrives in parts.
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    pub fn finish(self) -> Digest {
        let mut digest = Digest::default();
        digest.copy_from_slice(self.0.finish().as_ref());
        digest
    }
}

pub fn digest_of(data: &[u8]) -> Digest {
    let mut sha256 = Sha256::default();
    sha256.update(data);
    sha256.finish()
}

fn write_digest<S: Serializer>(digest: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&HEXLOWER.encode(digest))
}

fn read_digest<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
    let bytes = HEXLOWER.decode(String::deserialize(deserializer)?.as_bytes()).map_err(D::Error::custom)?;
    bytes.try_into().map_err(|_| D::Error::custom("a digest has 64 digits"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// As format 1 stores it. Never change this text.
    pub(crate) const STORED: &str = concat!(
        r#"{"format":1,"settings":{"app":"shop","files":["cart.py"],"proto":"api","secrets":["KEY"],"env":{"A":"b"},"#,
        r#""workers":2,"memory_mib":256},"types":["shop.v1.Cart","shop.v1.Order"],"source":{"digest":"#,
        r#""0101010101010101010101010101010101010101010101010101010101010101","bytes":300,"unpacked_bytes":8192},"#,
        r#""dependencies":{"archive":{"digest":"0202020202020202020202020202020202020202020202020202020202020202","#,
        r#""bytes":900,"unpacked_bytes":4096},"platform":{"system":"linux","processor":"x86_64","libc":"glibc","#,
        r#""libc_version":"2.36","python":"3.11","node":""},"inputs":"ab"}}"#
    );

    #[test]
    fn a_stored_manifest_is_read_whole() {
        let manifest = Manifest::decode(STORED.as_bytes()).unwrap();
        assert_eq!(manifest.archives().map(|archive| archive.digest).collect::<Vec<_>>(), [[1; 32], [2; 32]]);
        assert_eq!(manifest.encode().unwrap(), STORED.as_bytes());
    }

    #[test]
    fn a_manifest_that_is_not_fully_understood_is_refused() {
        for (old, new, expected) in [
            (r#""format":1"#, r#""format":2"#, "upgrade it"),
            (r#""workers":2"#, r#""workers":2,"sandbox":true"#, "unknown field `sandbox`"),
            (r#""bytes":900"#, r#""bytes":268435457"#, "more than 256 MiB when compressed"),
            (
                r#""unpacked_bytes":4096"#,
                r#""unpacked_bytes":1073741825"#,
                "more than 1024 MiB when unpacked",
            ),
            ("cart.py", "../cart.py", "within the project's folder"),
        ] {
            let error = Manifest::decode(STORED.replace(old, new).as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
