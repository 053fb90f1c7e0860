//! The features that [format versions](crate::limits::FORMAT_VERSION) above the floor add.

/// A feature that a cluster can only use from a certain format version on. Never stored or sent.
///
/// Delete a variant, with the code that runs without it, when
/// [`FORMAT_VERSION_MIN`](crate::limits::FORMAT_VERSION_MIN) reaches its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A grid without access rules is closed.
    ClosedByDefault,
    /// The audit log keeps its records by age.
    AuditByAge,
    /// Each identity has its own idempotency keys.
    KeysPerCaller,
    /// A token's claims have [a limit of their own](crate::limits::CLAIMS_BYTES_MAX).
    LargeClaims,
    /// Turns have seeds that can't be guessed.
    SecretSeeds,
    /// The deletion of an agent erases its messages and replies.
    Erasure,
}

impl Feature {
    /// Returns the first format version with this feature.
    pub const fn version(self) -> u32 {
        match self {
            Self::ClosedByDefault
            | Self::AuditByAge
            | Self::KeysPerCaller
            | Self::LargeClaims
            | Self::SecretSeeds
            | Self::Erasure => 21,
        }
    }

    /// Returns `true` if a cluster, program or backup of `format_version` has this feature.
    pub const fn is_in(self, format_version: u32) -> bool {
        format_version >= self.version()
    }
}
