//! Tests of the declarations.

use super::*;
use crate::ProtoFile;
use std::path::Path;

fn declared(files: &[(&str, &str)], names: &[&str], language: Language) -> Result<String, ApiError> {
    let files: Vec<_> =
        files.iter().map(|(name, text)| ProtoFile { name: (*name).into(), text: (*text).into() }).collect();
    let protos = Protos::load_with(Path::new("missing"), &files)?;
    declare(&protos, &Vec::from_iter(names.iter().map(|name| (*name).to_owned())), language)
}

fn zoo(language: Language) -> String {
    declared(&[("zoo.proto", include_str!("tests/zoo.txt"))], &["zoo.proto"], language).unwrap()
}

#[test]
fn python_gets_dataclasses_and_remote_types() {
    assert_eq!(zoo(Language::Python), include_str!("tests/zoo_python.txt"));
}

#[test]
fn typescript_gets_schemas_and_types() {
    assert_eq!(zoo(Language::TypeScript), include_str!("tests/zoo_typescript.txt"));
}

#[test]
fn equal_names_get_their_packages_and_unused_imports_are_left_out() {
    let files = [
        (
            "a.proto",
            "syntax = \"proto3\"; package a.v1; import \"b.proto\"; message Item { b.Item item = 1; }",
        ),
        ("b.proto", "syntax = \"proto3\"; package b; message Item {} message Unused {}"),
    ];
    let text = declared(&files, &["a.proto"], Language::Python).unwrap();
    assert!(text.contains("class AV1Item:") && text.contains("item: BItem | None"), "{text}");
    assert!(!text.contains("Unused") && !text.contains("import afdg"), "{text}");
}

#[test]
fn files_without_declarations_are_errors() {
    let files = [("a.proto", "syntax = \"proto3\";")];
    let error = |name| declared(&files, &[name], Language::TypeScript).unwrap_err().to_string();
    assert!(error("a.proto").contains("no agent types and no messages"));
    assert!(error("b.proto").contains("has no file b.proto"));
}
