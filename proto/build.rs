//! Compiles the .proto files with protox, so that no `protoc` is needed.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "afdg/options.proto",
        "afdg/v1/grid.proto",
        "afdg/v1/topics.proto",
        "afdg/admin/v1/admin.proto",
        "afdg/admin/v1/backups.proto",
        "afdg/admin/v1/data.proto",
        "afdg/admin/v1/groups.proto",
        "afdg/admin/v1/indexes.proto",
        "afdg/admin/v1/messages.proto",
        "afdg/admin/v1/subscriptions.proto",
        "afdg/admin/v1/topics.proto",
        "afdg/internal/v1/region.proto",
        "afdg/internal/v1/peer.proto",
        "afdg/internal/v1/reloads.proto",
        "afdg/internal/v1/catalog.proto",
        "afdg/internal/v1/catalog_copy.proto",
    ];
    for folder in ["afdg", "google"] {
        println!("cargo:rerun-if-changed={folder}");
    }
    let descriptors = protox::compile(files, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("all.bin"), prost::Message::encode_to_vec(&descriptors))?;
    // The descriptors that clients can get through server reflection.
    let public = protox::compile(["afdg/v1/grid.proto", "afdg/v1/topics.proto"], ["."])?;
    std::fs::write(out.join("public.bin"), prost::Message::encode_to_vec(&public))?;
    let mut admin = protox::Compiler::new(["."])?;
    admin.include_imports(true).open_file("afdg/admin/v1/admin.proto")?;
    admin.open_files(
        files.iter().filter(|file| file.starts_with("afdg/admin/") && !file.contains("backups")),
    )?;
    std::fs::write(out.join("admin.bin"), admin.encode_file_descriptor_set())?;

    tonic_prost_build::configure()
        .bytes(".afdg")
        .btree_map(".afdg.internal.v1.Origin")
        .btree_map(".afdg.admin.v1.Snapshot")
        // Many messages have no origin.
        .boxed(".afdg.internal.v1.Forwarded.origin")
        .extern_path(".google.rpc", "::tonic_types::pb")
        .build_transport(true)
        .compile_fds(descriptors)?;
    Ok(())
}
