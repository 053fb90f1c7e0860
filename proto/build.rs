//! Compiles the .proto files with protox, so that no `protoc` is needed.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "afdg/options.proto",
        "afdg/v1/grid.proto",
        "afdg/v1/topics.proto",
        "afdg/admin/v1/admin.proto",
        "afdg/admin/v1/apps.proto",
        "afdg/admin/v1/backups.proto",
        "afdg/admin/v1/data.proto",
        "afdg/admin/v1/groups.proto",
        "afdg/admin/v1/indexes.proto",
        "afdg/admin/v1/limits.proto",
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
        .btree_map(".afdg.admin.v1.AdvanceDeploymentResponse")
        .btree_map(".afdg.internal.v1.CountWaitingResponse")
        .btree_map(".afdg.internal.v1.GetReleasesResponse")
        .btree_map(".afdg.admin.v1.Topic.properties")
        .btree_map(".afdg.internal.v1.PropertyChanges")
        // Many messages have no origin, and are not part of a transaction.
        .boxed(".afdg.internal.v1.Forwarded.origin")
        .boxed(".afdg.internal.v1.Forwarded.purpose.join")
        .extern_path(".google.rpc", "::tonic_types::pb")
        .build_transport(true)
        .compile_fds(descriptors)?;
    for package in ["afdg.v1", "afdg.admin.v1", "afdg.internal.v1"] {
        let path = out.join(format!("{package}.rs"));
        let code = std::fs::read_to_string(&path)?;
        std::fs::write(&path, share_unary_code(&code))?;
    }
    Ok(())
}

/// Rewrites the unary methods of generated clients and servers to use `src/unary.rs`.
///
/// A method that another version of tonic generates differently stays unchanged, and only takes longer to compile.
fn share_unary_code(code: &str) -> String {
    const CODEC: &str = "let codec = tonic_prost::ProstCodec::default();";
    const CALLS: [(&str, &str); 2] = [
        ("self.inner.unary(req, path, codec)", "crate::unary::call(&mut self.inner, req, path, codec)"),
        ("grpc.unary(method, req)", "grpc.unary(crate::unary::Method::new(method), req)"),
    ];
    // Each method creates its codec, and then makes one call with it.
    let mut pieces = code.split(CODEC);
    let mut rewritten = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        if let Some((call, shared)) = CALLS.iter().find(|(call, _)| piece.contains(call)) {
            rewritten.push_str("let codec = crate::unary::Codec;");
            rewritten.push_str(&piece.replacen(call, shared, 1));
        } else {
            rewritten.push_str(CODEC);
            rewritten.push_str(piece);
        }
    }
    rewritten
}
