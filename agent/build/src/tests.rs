use super::*;
use prost_reflect::DescriptorPool;
use std::fs;
use tempfile::TempDir;

const GOOD: &str = r#"
// Keeps a balance.
service Account {
  option (afdg.agent) = {};
  // Adds to it.
  rpc Deposit(DepositRequest) returns (Balance);
  rpc GetBalance(Named) returns (Balance) { option (afdg.read_only) = true; }
  rpc Ping(google.protobuf.Empty) returns (google.protobuf.Empty);
}
service Ordinary { rpc Watch(Balance) returns (stream Balance); }
message DepositRequest { string account = 3 [(afdg.key) = true]; int64 cents = 2; }
message Named { string type = 1 [(afdg.key) = true]; }
message Balance { int64 cents = 1; }
"#;

/// Compiles `body` as the package `test.v1` and returns the folder it was written to.
fn compiled(body: &str) -> Result<TempDir, Error> {
    compiled_file(&format!(
        "syntax = \"proto3\";\npackage test.v1;\nimport \"afdg/options.proto\";\n\
         import \"google/protobuf/empty.proto\";\n{body}"
    ))
}

fn compiled_file(text: &str) -> Result<TempDir, Error> {
    let folder = TempDir::new().unwrap();
    fs::create_dir_all(folder.path().join("test/v1")).unwrap();
    let proto = folder.path().join("test/v1/test.proto");
    fs::write(&proto, text).unwrap();
    Builder::new().out_dir(folder.path()).compile(&[proto], &[folder.path()])?;
    Ok(folder)
}

fn refusal(body: &str) -> String {
    compiled(body).expect_err("it was compiled").to_string()
}

fn service(rpc: &str, message: &str) -> String {
    format!(
        "service S {{ option (afdg.agent) = {{}}; rpc M{rpc}; }} message Q {{ {message} }} message R {{}}"
    )
}

#[test]
fn a_file_has_the_name_of_its_package_even_if_rust_spells_it_differently() {
    for package in ["type.v1", "self.v1", "myShop.v1"] {
        let folder =
            compiled_file(&format!("syntax = \"proto3\"; package {package}; message M {{}}")).unwrap();
        assert!(
            fs::read_to_string(folder.path().join(format!("{package}.rs"))).unwrap().contains("struct M")
        );
    }
}

#[test]
fn an_agent_gets_its_trait_its_registration_and_its_callers() {
    let folder = compiled(GOOD).unwrap();
    let rust = fs::read_to_string(folder.path().join("test.v1.rs")).unwrap();
    for part in [
        "pub trait AccountAgent: Send + Sync + 'static {",
        "/// Adds to it.",
        "async fn get_balance(",
        "pub fn account_agent(agent: impl AccountAgent) -> ::afdg_agent::AgentType {",
        "method(\"Deposit\", false, Some(3), \"test.v1.DepositRequest\", \"test.v1.Balance\")",
        "method(\"GetBalance\", true, Some(1), \"test.v1.Named\", \"test.v1.Balance\")",
        "method(\"Ping\", false, None, \"google.protobuf.Empty\", \"google.protobuf.Empty\")",
        "pub struct AccountCalls;",
        "&mut request.account",
        "&mut request.r#type",
    ] {
        let flat: String = rust.split_whitespace().collect::<Vec<_>>().join(" ");
        let squeeze = |text: &str| text.replace([' ', ',', '\n'], "");
        assert!(squeeze(&flat).contains(&squeeze(part)), "{part} is not in\n{rust}");
    }
    assert!(!rust.contains("Ordinary"), "a service that is no agent type was taken");
    assert!(!folder.path().join("afdg.rs").exists());
    assert!(!folder.path().join("google.protobuf.rs").exists());
}

#[test]
fn descriptors_keep_the_options_and_hold_all_imports() {
    let folder = compiled(GOOD).unwrap();
    let bytes = fs::read(folder.path().join("test.v1.descriptors.bin")).unwrap();
    let pool = DescriptorPool::decode(&bytes[..]).unwrap();
    let names: Vec<_> = pool.files().map(|file| file.name().to_owned()).collect();
    assert_eq!(names.len(), 4, "{names:?}");
    let agents = Agents::read(&pool, |_| false).unwrap();
    let methods = &agents.agent_type("test.v1.Account").unwrap().methods;
    assert!(methods["GetBalance"].read_only && !methods["Deposit"].read_only);
    assert_eq!(methods["Deposit"].key.as_ref().unwrap().number, 3);
    assert!(methods["Ping"].key.is_none());
    assert!(agents.agent_type("test.v1.Ordinary").is_none());
}

#[test]
fn a_type_may_let_its_call_chain_enter() {
    let with = |option: &str| {
        let body = format!(
            "service S {{ option (afdg.agent) = {{}}; {option} rpc M(Q) returns (Q); }} message Q {{}}"
        );
        fs::read_to_string(compiled(&body)?.path().join("test.v1.rs")).map_err(|_| Error::NoOutDir)
    };
    let let_in = with("option (afdg.reentrant) = CALL_CHAIN;").unwrap();
    assert!(let_in.contains("Reentrancy::CallChain"), "{let_in}");
    for option in ["", "option (afdg.reentrant) = REENTRANCY_UNSPECIFIED;"] {
        let not = with(option).unwrap();
        assert!(not.contains("Reentrancy::None") && !not.contains("CallChain"), "{not}");
    }
    let unknown = with("option (afdg.reentrant) = ALWAYS;").unwrap_err().to_string();
    assert!(unknown.contains("ALWAYS"), "{unknown}");
}

#[test]
fn wrong_keys_are_refused() {
    let unary = "(Q) returns (R)";
    assert_eq!(
        refusal(&service(unary, "int64 id = 1 [(afdg.key) = true];")),
        "test.v1.Q.id is marked (afdg.key) but is of type int64; an agent's key is a plain string field: \
         not optional, repeated or in a oneof"
    );
    for (field, kind) in [
        ("repeated string id = 1 [(afdg.key) = true];", "is a repeated string;"),
        ("optional string id = 1 [(afdg.key) = true];", "is an optional string or one in a oneof;"),
        ("oneof o { string id = 1 [(afdg.key) = true]; }", "is an optional string or one in a oneof;"),
        ("bytes id = 1 [(afdg.key) = true];", "is of type bytes;"),
        ("R id = 1 [(afdg.key) = true];", "is of type test.v1.R;"),
    ] {
        let refusal = refusal(&service(unary, field));
        assert!(refusal.contains(kind), "{field}: {refusal}");
    }
    assert_eq!(
        refusal(&service(unary, "string a = 1 [(afdg.key) = true]; string b = 2 [(afdg.key) = true];")),
        "test.v1.Q marks both 'a' and 'b' as (afdg.key); a request has one key"
    );
    compiled(&service(unary, "string a = 1 [(afdg.key) = true]; string b = 2 [(afdg.key) = false];"))
        .unwrap();
}

#[test]
fn streams_of_requests_are_refused() {
    for rpc in ["(stream Q) returns (R)", "(stream Q) returns (stream R)"] {
        assert_eq!(
            refusal(&service(rpc, "")),
            "test.v1.S.M streams its requests; an agent's method takes one request, and only responses can stream"
        );
    }
}

#[test]
fn a_streaming_method_is_read_only_and_has_a_caller_of_another_type() {
    let body = "service S {
          option (afdg.agent) = {};
          rpc Watch(Q) returns (stream R) { option (afdg.read_only) = false; }
          rpc Tick(google.protobuf.Empty) returns (stream google.protobuf.Empty);
        }
        message Q { string id = 1 [(afdg.key) = true]; string in = 2 [(afdg.cursor) = true]; }
        message R { string at = 1 [(afdg.cursor) = true]; }";
    let rust = fs::read_to_string(compiled(body).unwrap().path().join("test.v1.rs")).unwrap();
    let squeeze = |text: &str| text.replace([' ', ',', '\n', '{', '}'], "");
    for part in [
        "request: super::Q, cursor: Option<::afdg_agent::Cursor>) -> Result<::afdg_agent::Updates<super::R>,",
        "method(\"Watch\", true, Some(1), \"test.v1.Q\", \"test.v1.R\")",
        "\"Watch\" => match ::afdg_agent::StreamRun::begin(method, &request)",
        "pub fn watch(key: &str, request: super::Q) -> ::afdg_agent::StreamCall<super::R>",
        "::core::mem::take(&mut request.r#in)",
        ".with_cursor_field(|response| &mut response.at).after(cursor)",
        "pub fn tick(key: &str, request: ()) -> ::afdg_agent::StreamCall<()>",
    ] {
        assert!(squeeze(&rust).contains(&squeeze(part)), "{part} is not in\n{rust}");
    }
}

#[test]
fn wrong_cursors_are_refused_in_requests_and_in_responses() {
    for rpc in ["(Q) returns (stream R)", "(R) returns (stream Q)"] {
        for (fields, expected) in [
            (
                "uint64 a = 1 [MARK];",
                "test.v1.Q.a is marked (afdg.cursor) but is of type uint64; a cursor is",
            ),
            ("repeated string a = 1 [MARK];", "is a repeated string;"),
            ("optional string a = 1 [MARK];", "is an optional string or one in a oneof;"),
            (
                "string a = 1 [MARK]; string b = 2 [MARK];",
                "test.v1.Q marks both 'a' and 'b' as (afdg.cursor)",
            ),
            ("string a = 1 [MARK, (afdg.key) = true];", "is marked both (afdg.key) and (afdg.cursor)"),
        ] {
            let refusal = refusal(&service(rpc, &fields.replace("MARK", "(afdg.cursor) = true")));
            assert!(refusal.contains(expected), "{fields}: {refusal}");
        }
    }
    let of_proto2 = r#"syntax = "proto2"; package test.v1; import "afdg/options.proto";"#.to_owned()
        + &service("(Q) returns (stream Q)", "optional string a = 1 [(afdg.cursor) = true];");
    let refused = compiled_file(&of_proto2).unwrap_err().to_string();
    assert!(refused.contains("is an optional string"), "{refused}");
}

#[test]
fn a_streaming_method_cannot_subscribe() {
    let body = r#"service S {
          option (afdg.agent) = {};
          rpc M(Q) returns (stream Q) { option (afdg.subscribe) = { topic: "t" }; }
        }
        message Q {}"#;
    let refusal = refusal(body);
    assert!(refusal.starts_with("test.v1.S.M subscribes to \"t\", but streams its responses"), "{refusal}");
}

#[test]
fn errors_of_the_proto_itself_say_where() {
    let unknown = refusal(&service("(Missing) returns (R)", ""));
    assert!(unknown.contains("test/v1/test.proto:5:") && unknown.contains("Missing"), "{unknown}");
    let syntax = refusal("message {");
    assert!(syntax.contains("test/v1/test.proto:5:"), "{syntax}");
    let missing = Builder::new().out_dir("unused").compile(&["no-such.proto"], &["no-such-folder"]);
    assert!(missing.unwrap_err().to_string().contains("no-such.proto"));
    let no_package =
        "syntax = \"proto3\"; import \"afdg/options.proto\"; service S { option (afdg.agent) = {}; }";
    assert_eq!(
        compiled_file(no_package).unwrap_err().to_string(),
        "the service S is an agent type but has no package; add `package ...;` to test/v1/test.proto"
    );
}

#[test]
fn services_that_are_no_agents_are_left_alone() {
    let plain = "syntax = \"proto3\"; package plain; message E {} service S { rpc M(E) returns (stream E); }";
    let folder = compiled_file(plain).unwrap();
    let rust = fs::read_to_string(folder.path().join("plain.rs")).unwrap();
    assert!(rust.contains("struct E") && !rust.contains("Agent"));
    compiled_file("syntax = \"proto3\"; package empty; service S {}").unwrap();
}

#[test]
fn a_key_that_would_be_ignored_is_refused() {
    let with = |messages: &str| {
        format!(
            "service S {{ option (afdg.agent) = {{}}; rpc M(Q) returns (R); rpc N(P) returns (R); }}\n\
             message R {{}} message P {{ string id = 1 [(afdg.key) = true]; }}\n{messages}"
        )
    };
    let key = "string id = 1 [(afdg.key) = true];";
    assert_eq!(
        refusal(&with(&format!("message Q {{ Head head = 1; }} message Head {{ {key} }}"))),
        "test.v1.Head.id is marked (afdg.key), but test.v1.Head is not a request of an agent's method: it is \
         only nested in the request test.v1.Q, where the option has no effect. Mark a string field of \
         test.v1.Q itself"
    );
    for nested in [
        format!("message Q {{ message Head {{ {key} }} repeated Head heads = 2; }}"),
        format!(
            "message Q {{ map<string, Deep> deep = 2; }} message Deep {{ Head head = 1; }} message Head {{ {key} }}"
        ),
    ] {
        assert!(refusal(&with(&nested)).contains("is marked (afdg.key), but"), "{nested}");
    }
    // A request may be nested in another one.
    compiled(&with("message Q { repeated P all = 1; Q inner = 2; }")).unwrap();
}

#[test]
fn imported_messages_come_along_and_maps_are_ordered() {
    let folder = TempDir::new().unwrap();
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, format!("syntax = \"proto3\"; {text}")).unwrap();
        path
    };
    write("common/money.proto", "package common; message Money { map<string, int64> cents = 1; }");
    let bank = "package bank.v1; import \"common/money.proto\"; message Balance { common.Money money = 1; }";
    let bank = write("bank/v1/bank.proto", bank);
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();

    Builder::new().out_dir(folder.path()).compile(&[&bank], &[folder.path()]).unwrap();
    let rust = read("bank.v1.rs");
    assert!(
        rust.contains("pub mod packages {") && rust.contains("pub use self::packages::bank::v1::*;"),
        "{rust}"
    );
    assert!(
        rust.contains("struct Money") && rust.contains("BTreeMap<") && !rust.contains("HashMap"),
        "{rust}"
    );
    assert!(!read("common.rs").contains("pub mod packages"));
    // The derived `Debug` would need the crate `prost`.
    assert!(
        rust.contains("#[prost(skip_debug)]") && rust.contains("#[derive(::core::fmt::Debug)]"),
        "{rust}"
    );

    let elsewhere = Builder::new().out_dir(folder.path()).extern_package("common", "crate::common");
    elsewhere.compile(&[&bank], &[folder.path()]).unwrap();
    let rust = read("bank.v1.rs");
    assert!(rust.contains("crate::common::Money") && !rust.contains("struct Money"), "{rust}");
}

/// Created by `protoc --include_imports` (version 35) from `src/tests/edition.proto`.
const OF_EDITION: &[u8] = include_bytes!("tests/edition.binpb");

#[test]
fn a_field_of_an_edition_that_is_expressly_no_key_keeps_its_presence() {
    let (mut set, key_is_true) = (OF_EDITION.to_vec(), [0xb8, 0xed, 0x18, 1]);
    let at = set.windows(4).position(|bytes| bytes == key_is_true).unwrap();
    set[at + 3] = 0;
    let pool = DescriptorPool::decode(&editions::to_proto3(&set).unwrap()[..]).unwrap();
    let request = pool.get_message_by_name("edition.v1.DepositRequest").unwrap();
    assert!(request.get_field_by_name("account").unwrap().supports_presence());
}

#[test]
fn a_cursor_of_an_edition_is_a_plain_string() {
    let (mut set, key_is_true) = (OF_EDITION.to_vec(), [0xb8, 0xed, 0x18, 1]);
    let at = set.windows(4).position(|bytes| bytes == key_is_true).unwrap();
    // The number of `(afdg.cursor)` is greater by 3, and a tag has three bits for its wire type.
    set[at] += 3 << 3;
    let pool = DescriptorPool::decode(&editions::to_proto3(&set).unwrap()[..]).unwrap();
    let request = pool.get_message_by_name("edition.v1.DepositRequest").unwrap();
    assert!(!request.get_field_by_name("account").unwrap().supports_presence());
}

#[test]
fn a_descriptor_set_of_an_edition_is_compiled() {
    let folder = TempDir::new().unwrap();
    let set = folder.path().join("edition.binpb");
    fs::write(&set, OF_EDITION).unwrap();
    Builder::new().out_dir(folder.path()).compile_descriptors(&set).unwrap();
    let rust = fs::read_to_string(folder.path().join("edition.v1.rs")).unwrap();
    let flat = rust.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "pub trait AccountAgent: Send",
        "pub account: ::afdg_agent::prost::alloc::string::String",
        "pub cents: ::core::option::Option<i64>",
        "packed = \"false\"",
    ] {
        assert!(flat.contains(part), "{part} is not in\n{rust}");
    }
    // The written descriptors use a syntax that their readers support.
    let bytes = fs::read(folder.path().join("edition.v1.descriptors.bin")).unwrap();
    let pool = DescriptorPool::decode(&bytes[..]).unwrap();
    let request = pool.get_message_by_name("edition.v1.DepositRequest").unwrap();
    let has_presence = |field: &str| request.get_field_by_name(field).unwrap().supports_presence();
    assert!(has_presence("cents") && !has_presence("note") && !has_presence("account"));
    let agents = Agents::read(&pool, |_| false).unwrap();
    let deposit = &agents.agent_type("edition.v1.Account").unwrap().methods["Deposit"];
    assert_eq!(deposit.key.as_ref().unwrap().number, 1);
}

#[test]
fn what_is_no_descriptor_set_is_refused_with_what_to_do() {
    let refused = compiled_file("edition = \"2023\"; package test.v1; message M {}").unwrap_err().to_string();
    assert!(
        refused.contains("test/v1/test.proto:1:1") && refused.contains("compile_descriptors"),
        "{refused}"
    );
    let folder = TempDir::new().unwrap();
    let set = folder.path().join("set.binpb");
    let refused = || Builder::new().out_dir(folder.path()).compile_descriptors(&set).unwrap_err().to_string();
    assert!(refused().contains("set.binpb can't be read"));
    fs::write(&set, "no set").unwrap();
    assert!(refused().contains("protoc --include_imports"), "{}", refused());
    let dependency = vec!["missing.proto".to_owned()];
    let alone = FileDescriptorProto { name: Some("a.proto".to_owned()), dependency, ..Default::default() };
    fs::write(&set, FileDescriptorSet { file: vec![alone] }.encode_to_vec()).unwrap();
    assert!(refused().contains("missing.proto") && refused().contains("--include_imports"), "{}", refused());
}

#[test]
fn a_project_with_an_outdated_copy_of_the_options_can_subscribe_and_stream() {
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("afdg")).unwrap();
    fs::write(folder.path().join(reading::OPTIONS_PROTO_NAME), "syntax = \"proto3\"; package afdg;").unwrap();
    let proto = folder.path().join("test.proto");
    let text = r#"syntax = "proto3"; package test.v1; import "afdg/options.proto";
        service S {
          option (afdg.agent) = { topics: { name: "t" retain: "forever" } indexes: "state.cents" };
          rpc Raw(afdg.Record) returns (Kept) { option (afdg.subscribe) = { topic: "t" }; }
          rpc Typed(Kept) returns (Kept) { option (afdg.subscribe) = { topic: "t" format: JSON }; }
          rpc Watch(Kept) returns (stream Kept);
        }
        message Kept { afdg.Record.Header header = 1; string at = 2 [(afdg.cursor) = true]; }"#;
    fs::write(&proto, text).unwrap();
    Builder::new().out_dir(folder.path()).compile(&[proto], &[folder.path()]).unwrap();
    let rust = fs::read_to_string(folder.path().join("test.v1.rs")).unwrap();
    for part in ["request: ::afdg_agent::Record", "::afdg_agent::RecordHeader", "&mut response.at"] {
        assert!(rust.contains(part), "{part} is not in\n{rust}");
    }
}

#[test]
fn wrong_declarations_are_refused() {
    let on_t = r#"option (afdg.subscribe) = { topic: "t" };"#;
    let agent = |options: &str| format!("option (afdg.agent) = {{ {options} }};");
    for (option, first, second, expected) in [
        (agent(""), "option (afdg.subscribe) = {};", "", "S.A subscribes to \"\": a topic's name has"),
        (agent(""), on_t, on_t, "S.B subscribes to \"t\" with the request test.v1.Q, as A does;"),
        (agent(""), &format!("{on_t} option (afdg.read_only) = true;")[..], "", "remove (afdg.read_only)"),
        (String::new(), on_t, "", "S.A subscribes to \"t\", but its service is no agent type;"),
        (agent("topics: { name: \"a b\" }"), "", "", "S declares the topic \"a b\": a topic's name has"),
        (agent(&"indexes: \"a\" ".repeat(9)), "", "", "S declares 9 indexes; keep at most 8"),
    ] {
        let refusal = refusal(&format!(
            "service S {{ {option} rpc A(Q) returns (Q) {{ {first} }} rpc B(Q) returns (Q) {{ {second} }} }} message Q {{}}"
        ));
        assert!(refusal.contains(expected), "{refusal}");
    }
}
