//! AFDG's .proto files, the code generated from them, and the conversion between errors and gRPC statuses.

pub mod pb {
    //! Generated code, one module per protobuf package.
    #![allow(clippy::all, clippy::unwrap_used, missing_docs)]

    pub use afdg::{admin::v1 as admin, internal::v1 as internal, v1};

    /// Nested like the packages, because generated code refers to other packages by relative paths.
    mod afdg {
        pub mod v1 {
            tonic::include_proto!("afdg.v1");
        }
        pub mod admin {
            pub mod v1 {
                tonic::include_proto!("afdg.admin.v1");
            }
        }
        pub mod internal {
            pub mod v1 {
                tonic::include_proto!("afdg.internal.v1");
            }
        }
    }
}

pub mod canonical;
pub mod holds;
pub mod key_field;
pub mod limits;
pub mod origin;
pub mod peer_auth;
pub mod purpose;
pub mod rules;
pub mod shifts;
pub mod status;
pub mod topics;
mod unary;
pub mod versions;
pub mod wire;

/// Serialized descriptors of the package `afdg.v1`, for server reflection.
pub const PUBLIC_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.bin"));
/// Serialized descriptors of the administration API without backups, for the console.
pub const ADMIN_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/admin.bin"));
/// Serialized descriptors of all packages, for tests that compare code with the `.proto` files.
#[doc(hidden)]
pub const ALL_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/all.bin"));
