//! Binds one program to one file, and then changes either side.

use crate::{Api, Hello, ProtoFile, Protos, Strictness};
use afdg_agent::host::{MethodDescription, Reentrancy, SendRetry};
use serde_json::{Value, json};

const SHOP: &str = r#"syntax = "proto3"; package shop.v1; import "afdg/options.proto";
    service Cart {
      option (afdg.agent) = { send_attempts_max: 3 topics: { name: "orders" partitions: 4 } indexes: "order.state" };
      option (afdg.reentrant) = CALL_CHAIN;
      rpc Get(GetRequest) returns (Total) { option (afdg.read_only) = true; }
      rpc Add(AddRequest) returns (Total);
      rpc Watch(GetRequest) returns (stream Total);
      rpc OnOrder(Order) returns (Total) { option (afdg.subscribe) = { topic: "orders" format: JSON from: END }; }
    }
    enum State { OPEN = 0; PAID = 1; }
    message GetRequest { string key = 1 [(afdg.key) = true]; string cursor = 2 [(afdg.cursor) = true]; }
    message AddRequest { int32 unit_price = 1; string key = 2 [(afdg.key) = true]; string size = 3 [json_name = "größe"]; }
    message Total { int64 cents = 1; State state = 2; oneof paid { string card = 3; string bank = 4; } }
    message Order { string customer_id = 1 [(afdg.key) = true]; }"#;

/// Compiles files that are not on disk.
pub(crate) fn protos(files: &[(&str, &str)]) -> Protos {
    let files: Vec<_> =
        files.iter().map(|(name, text)| ProtoFile { name: (*name).into(), text: (*text).into() }).collect();
    Protos::load_with(tempfile::tempdir().unwrap().path(), &files).unwrap()
}

fn program() -> Value {
    json!({
        "protocol": 1,
        "sdk": "test",
        "messages": [
            {},
            {"fields": [{"name": "unitPrice", "type": "int"}, {"name": "größe", "type": "string"}]},
            {"name": "Total", "fields": [{"name": "cents", "type": "int"}, {"name": "state", "type": {"enum": ["OPEN"]}}]},
            {"name": "Order", "fields": [{"name": "customerId", "type": "string"}]},
        ],
        "types": [{
            "name": "shop.v1.Cart", "hosted": true, "version": 1, "reentrant": true, "publishes": [3],
            "topics": [{"name": "orders"}], "indexes": ["order.state"],
            "methods": [
                {"name": "Add", "request": 1, "response": 2},
                {"name": "Get", "request": 0, "response": 2, "read_only": true},
                {"name": "Watch", "request": 0, "response": 2, "streams": true},
                {"name": "OnOrder", "request": 3, "response": 0,
                 "subscribe": {"topic": "orders", "format": "json", "from": "end", "key": "customerId"}},
            ],
        }],
    })
}

/// Returns the program with other values at these JSON pointers.
fn changed(changes: &[(&str, Value)]) -> Value {
    let hello: Hello = serde_json::from_value(program()).unwrap();
    let mut program = serde_json::to_value(hello).unwrap();
    for (pointer, value) in changes {
        *program.pointer_mut(pointer).unwrap() = value.clone();
    }
    program
}

fn bind(program: Value, protos: &Protos, strictness: Strictness) -> Result<Api, String> {
    Api::bind(serde_json::from_value(program).unwrap(), protos, strictness).map_err(|error| error.to_string())
}

fn shop() -> Protos {
    protos(&[("shop.proto", SHOP)])
}

/// Asserts that each change fails a server's binding with this text.
fn assert_refused(cases: &[(&str, Value, &str)]) {
    let protos = shop();
    for (pointer, value, expected) in cases {
        let error = bind(changed(&[(pointer, value.clone())]), &protos, Strictness::Server).unwrap_err();
        assert!(error.contains(expected), "{pointer}: {error}");
    }
}

#[test]
fn a_hosted_type_gets_the_description_of_its_file() {
    let protos = shop();
    let api = bind(program(), &protos, Strictness::Server).unwrap();
    let [hosted] = api.hosted() else { panic!("{:?}", api.hosted()) };
    let description = &hosted.description;
    let methods: Vec<_> =
        description.methods.iter().map(|method| (method.name.as_str(), method.read_only)).collect();
    assert_eq!(methods, [("Get", true), ("Add", false), ("Watch", true), ("OnOrder", false)]);
    let (request, response) = ("shop.v1.AddRequest".into(), "shop.v1.Total".into());
    let add =
        MethodDescription { name: "Add".into(), read_only: false, key_field: Some(2), request, response };
    assert_eq!(description.methods[1], add);
    assert_eq!(
        (description.send_retry, description.reentrancy),
        (SendRetry::new(3, 0, 0), Reentrancy::CallChain)
    );
    // The options also have the notes about the code.
    let fields = |descriptors| -> Vec<_> {
        let pool = prost_reflect::DescriptorPool::decode(descriptors).unwrap();
        let all = pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>());
        all.map(|field| (field.full_name().to_owned(), field.number())).collect()
    };
    assert_eq!(fields(description.descriptors.clone()), fields(protos.descriptors("shop.v1")));
    assert_eq!(
        (api.method_id("shop.v1.Cart", 1, "Watch"), api.method_id("shop.v1.Cart", 2, "Watch")),
        (Some(2), None)
    );
    assert!(api.method(2).unwrap().streams);
    assert_eq!(api.message(3).unwrap().full_name(), "shop.v1.Order");
    assert!(api.method(4).is_err() && api.message(4).is_err() && api.message(0).is_err());
}

#[test]
fn all_differences_are_reported_with_advice_for_their_file() {
    let program = changed(&[
        ("/messages/1/fields/0/type", json!("float")),
        ("/messages/1/fields/1/name", json!("color")),
    ]);
    assert_eq!(
        bind(program.clone(), &shop(), Strictness::Server).unwrap_err(),
        "shop.v1.Cart.Add: the field 'unitPrice' of shop.v1.AddRequest is a float in the code, but int32 in shop.proto; \
         edit the code or that file\n\
         shop.v1.Cart.Add: the field 'color' of shop.v1.AddRequest is missing in shop.proto; edit the code or that file"
    );
    let generated = protos(&[("shop.proto", &format!("// Generated by afdg.\n{SHOP}"))]);
    let error = bind(program.clone(), &generated, Strictness::Test).unwrap_err();
    assert_eq!(error.matches("; run `afdg proto FILE`").count(), 2, "{error}");
    assert!(
        bind(program, &protos(&[]), Strictness::Test)
            .unwrap_err()
            .contains("has this type; run `afdg proto FILE`")
    );
}

#[test]
fn fields_must_fit() {
    let field = |name, oneof: Option<&str>| json!({"name": name, "type": "string", "oneof": oneof});
    assert_refused(&[
        (
            "/messages/2/fields/0/type",
            json!({"list": "int"}),
            "is a list with an integer as item in the code, but int64",
        ),
        (
            "/messages/2/fields/1/type",
            json!({"enum": ["OPEN", "LOST"]}),
            "has the values [\"LOST\"] in the code, but not",
        ),
        ("/messages/2/fields/1/type", json!({"message": 0}), "is a message in the code, but shop.v1.State"),
        (
            "/messages/1/fields/1",
            json!({"name": "unit_price", "type": "int"}),
            "'unitPrice' are both 'unit_price'",
        ),
        ("/messages/2/fields", json!([field("card", None), field("bank", None)]), "must both be optional"),
        (
            "/messages/2/fields",
            json!([field("card", Some("o")), field("state", Some("o"))]),
            "shares a oneof with 'card'",
        ),
    ]);
}

#[test]
fn a_new_field_of_the_code_does_not_take_over_a_generated_key_or_cursor() {
    let generated = protos(&[("shop.proto", &format!("// Generated by afdg.\n{SHOP}"))]);
    bind(program(), &generated, Strictness::Server).unwrap();
    for name in ["key", "cursor"] {
        let fields = json!([{"name": name, "type": "string"}]);
        let program = changed(&[("/messages/0/fields", fields), ("/types/0/methods/3/response", json!(2))]);
        let error = bind(program.clone(), &generated, Strictness::Server).unwrap_err();
        assert!(
            error.contains(&format!("Watch: the field '{name}' of shop.v1.GetRequest is the grid's own")),
            "{error}"
        );
        bind(program, &shop(), Strictness::Server).unwrap();
    }
}

#[test]
fn options_must_agree() {
    assert_refused(&[
        ("/types/0/methods/0/name", json!("Put"), "shop.v1.Cart.Put: the method is missing in shop.proto"),
        ("/types/0/methods/0/name", json!("Put"), "the method Add is in shop.proto, but the code lacks it"),
        ("/types/0/methods/0/internal", json!(true), "Add: internal is true in the code, but false"),
        ("/types/0/methods/0/read_only", json!(true), "Add: read_only is true in the code, but false"),
        ("/types/0/methods/2/streams", json!(false), "Watch: streaming is false in the code, but true"),
        ("/types/0/releases", json!(true), "release_while_waiting is true in the code, but false"),
        ("/types/0/reentrant", json!(false), "reentrant is false in the code, but true"),
        ("/types/0/send_attempts_max", json!(4), "send_attempts_max is 4 in the code, but 3"),
        ("/types/0/send_retry_ms_min", json!(4), "send_retry_ms_min is 4 in the code, but not set"),
        ("/types/0/indexes/0", json!("other"), "the index \"other\" is missing"),
        ("/types/0/topics/0/name", json!("other"), "the topic \"other\" is missing"),
        (
            "/types/0/topics/0/partitions",
            json!(2),
            "`partitions` of the topic \"orders\" is 2 in the code, but 4",
        ),
        ("/types/0/topics/0/retain", json!("1d"), "`retain` of the topic \"orders\" is \"1d\""),
        ("/types/0/methods/3/subscribe", json!(null), "topic is not set in the code, but \"orders\""),
        (
            "/types/0/methods/3/subscribe/topic",
            json!("other"),
            "topic is \"other\" in the code, but \"orders\"",
        ),
        ("/types/0/methods/3/subscribe/format", json!(null), "`format` is not set in the code, but \"json\""),
        (
            "/types/0/methods/3/subscribe/from",
            json!(null),
            "`from` is \"beginning\" in the code, but \"end\"",
        ),
        ("/types/0/methods/3/subscribe/id_header", json!("id"), "`id_header` is \"id\""),
        (
            "/types/0/methods/3/subscribe/key",
            json!(null),
            "(afdg.key), is not set in the code, but \"customer_id\"",
        ),
        (
            "/messages/3/name",
            json!("afdg.Record"),
            "message is \"afdg.Record\" in the code, but \"shop.v1.Order\"",
        ),
    ]);
    let invalid = protos(&[("shop.proto", &SHOP.replace("partitions: 4", "retain: \"soon\""))]);
    assert!(bind(program(), &invalid, Strictness::Test).unwrap_err().contains("write a positive duration"));
}

#[test]
fn a_bad_hello_is_refused_before_it_is_used() {
    let cart = program()["types"][0].take();
    let versions =
        (1..=17).map(|version| changed(&[("/types/0/version", json!(version))])["types"][0].take());
    assert_refused(&[
        ("/protocol", json!(3), "speaks version 3 of the worker protocol"),
        ("/types/0/methods/0/request", json!(4), "Add: the hello lacks message 4"),
        ("/types/0/methods/0/response", json!(4), "Add: the hello lacks message 4"),
        ("/types/0/publishes/0", json!(4), "the hello lacks message 4"),
        ("/types/0/events", json!({"message": 4}), "the hello lacks message 4"),
        ("/messages/2/fields/0/type", json!({"map": ["int", {"message": 4}]}), "the hello lacks message 4"),
        ("/messages/2/fields/0/type", json!({"list": {"list": "int"}}), "wrap the inner one"),
        ("/messages/2/fields/0/type", json!({"map": ["float", "int"]}), "the keys of a map are"),
        ("/messages/2/fields/0/name", json!("state"), "'state' of Total: it is declared twice"),
        ("/messages/3/name", json!(null), "has no name"),
        ("/messages/3/name", json!("List[int]"), "can't be the name of a record"),
        ("/types/0/name", json!("Cart"), "write one such as \"shop.v1.Cart\""),
        ("/types/0/name", json!("shop/\x1b"), "shop/\\u{1b}: "),
        ("/types/0/version", json!(0), "count from 1"),
        ("/types/0/methods/0/name", json!("$delete"), "a method's name has"),
        ("/types/0/methods/0/name", json!("Get"), "the method is declared twice"),
        ("/types/0/methods/3/subscribe/format", json!("xml"), "use \"protobuf\" or \"json\""),
        ("/types/0/methods/3/subscribe/key", json!("other"), "name a string field"),
        ("/types", json!([cart, cart]), "version 1 is hosted twice"),
        ("/types", versions.collect(), "more than 16 versions"),
    ]);
}

#[test]
fn versions_share_a_file_and_list_their_own_methods() {
    let mut new =
        changed(&[("/types/0/version", json!(2)), ("/types/0/eager", json!(true))])["types"][0].take();
    let add = new["methods"].as_array_mut().unwrap().remove(0);
    let unsubscribed = json!({"name": "OnOrder", "request": 3, "response": 0});
    let old = json!({"name": "shop.v1.Cart", "hosted": true, "version": 1, "methods": [add, unsubscribed]});
    let api = bind(changed(&[("/types", json!([new, old]))]), &shop(), Strictness::Server).unwrap();
    let versions = api.hosted().iter().map(|hosted| &hosted.description);
    let versions: Vec<_> =
        versions.map(|own| (own.version, own.is_eager, own.methods.len(), own.reentrancy)).collect();
    assert_eq!(versions, [(2, true, 3, Reentrancy::CallChain), (1, false, 2, Reentrancy::None)]);
    assert_eq!(api.method(api.method_id("shop.v1.Cart", 1, "Add").unwrap()).unwrap().type_index, 1);
    let alone = changed(&[("/types", json!([new]))]);
    assert!(bind(alone.clone(), &shop(), Strictness::Server).unwrap_err().contains("the method Add is in"));
    bind(alone, &shop(), Strictness::Test).unwrap();
    bind(changed(&[("/types/0/methods/3/subscribe", json!(null))]), &shop(), Strictness::Test).unwrap();
}

#[test]
fn a_called_type_needs_its_file_only_for_calls() {
    let methods =
        json!([{"name": "Get", "request": 0, "response": 2}, {"name": "Add", "request": 2, "response": 2}]);
    let caller = changed(&[("/types", json!([{"name": "shop.v1.Cart", "methods": methods}]))]);
    let api = bind(caller.clone(), &protos(&[]), Strictness::Server).unwrap();
    assert!(api.hosted().is_empty() && api.method_id("shop.v1.Cart", 0, "Get").is_none());
    assert!(
        api.method(0).unwrap_err().starts_with("shop.v1.Cart can't be called, because no .proto file in")
    );
    let error = bind(caller.clone(), &shop(), Strictness::Server).unwrap_err();
    assert!(
        error.starts_with("shop.v1.Cart.Add: the field 'cents' of shop.v1.AddRequest is missing"),
        "{error}"
    );
    let api = bind(caller, &shop(), Strictness::Test).unwrap();
    assert_eq!(api.method(0).unwrap().request.full_name(), "shop.v1.GetRequest");
    assert_eq!(api.method(1).unwrap_err(), error);
}

#[test]
fn published_messages_are_found_by_full_name_package_or_unique_name() {
    let file = |package: &str, more: &str| {
        format!("syntax = \"proto3\"; package {package}; message Twice {{}} {more}")
    };
    let (a, b) = (file("a", "message Total {} message Once {}"), file("b", ""));
    let protos = protos(&[("shop.proto", SHOP), ("a.proto", &a), ("b.proto", &b)]);
    let find = |name: &str| {
        let program =
            changed(&[("/messages/0/name", json!(name)), ("/types/0/events", json!({"message": 0}))]);
        bind(program, &protos, Strictness::Server).map(|api| api.message(0).unwrap().full_name().to_owned())
    };
    for (name, full_name) in [("a.Total", "a.Total"), ("Total", "shop.v1.Total"), ("Once", "a.Once")] {
        assert_eq!(find(name).unwrap(), full_name);
    }
    assert!(find("Twice").unwrap_err().contains("could be a.Twice or b.Twice; give it its full name"));
    assert!(find("Record").unwrap_err().contains("has the message Record; add it to the .proto file"));
}

#[test]
fn a_class_is_not_published_under_another_name_than_it_is_subscribed_to() {
    let renamed = SHOP.replace("OnOrder(Order)", "OnOrder(Sale)")
        + "message Sale { string customer_id = 1 [(afdg.key) = true]; }";
    let protos = protos(&[("shop.proto", &renamed)]);
    let error = bind(program(), &protos, Strictness::Server).unwrap_err();
    assert!(error.contains("takes records of shop.v1.Sale, but shop.v1.Cart publishes"), "{error}");
    let api = bind(changed(&[("/types/0/publishes", json!([]))]), &protos, Strictness::Server).unwrap();
    assert_eq!(api.message(3).unwrap().full_name(), "shop.v1.Sale");
}
