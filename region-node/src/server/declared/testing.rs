//! An agent type with declarations, for tests.

use super::Declared;
use afdg_agent::host::TypeDescription;
use bytes::Bytes;
use std::path::Path;

const PROTO: &str = "
    syntax = 'proto3';
    package t;
    import 'afdg/options.proto';
    service Sum {
        option (afdg.agent) = { OPTIONS };
        rpc OnPaid(Paid) returns (Paid) { option (afdg.subscribe) = { topic: 'paid' id_header: 'id' }; }
    }
    message Paid { string customer = 1 [(afdg.key) = true]; }";

/// Returns the type `t.Sum`, which subscribes to the topic `paid`. `options` are those of `(afdg.agent)`.
pub fn description(options: &str) -> TypeDescription {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("t.proto"), PROTO.replace("OPTIONS", options)).unwrap();
    let imports = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    let mut compiler = protox::Compiler::new([folder.path(), imports.as_path()]).unwrap();
    compiler.include_imports(true).open_file("t.proto").unwrap();
    TypeDescription {
        name: "t.Sum".to_owned(),
        descriptors: compiler.encode_file_descriptor_set().into(),
        methods: Vec::new(),
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    }
}

/// Returns the declarations of a program with only [`description`].
pub fn projection(options: &str) -> Declared {
    Declared::of(&[description(options)]).unwrap()
}

/// Returns an encoded `t.Paid`.
pub fn paid(customer: &str) -> Bytes {
    let mut bytes = vec![0x0a, customer.len() as u8];
    bytes.extend_from_slice(customer.as_bytes());
    bytes.into()
}
