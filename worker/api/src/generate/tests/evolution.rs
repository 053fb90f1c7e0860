//! Tests that fields keep their numbers when the code changes.

use super::*;

const KEY: &str = "string key = 1 [(afdg.key) = true];";

#[test]
fn fields_keep_their_numbers_and_no_number_returns() {
    let project = Project::of(&wallet_taking("a b c"));
    project.update(&[&wallet_taking("d b")]);
    assert_eq!(
        project.body(BANK, "WalletAddRequest"),
        format!("reserved 2, 4; reserved \"a\", \"c\"; {KEY} int64 b = 3; int64 d = 5;")
    );
    project.update(&[&wallet_taking("a:string b")]);
    assert_eq!(
        project.body(BANK, "WalletAddRequest"),
        format!("reserved 2, 4 to 5; reserved \"c\", \"d\"; {KEY} int64 b = 3; string a = 6;")
    );
}

#[test]
fn a_changed_type_is_an_error() {
    let with_item = |fields| wallet(&[message("", fields), message("Item", "x"), message("", "")]);
    let project = Project::of(&with_item("a at:time item:1"));
    project.refuses(&[&with_item("a:string")], "WalletAddRequest.a has changed from `int64` to `string`");
    project.refuses(&[&with_item("at:1")], "give the field a new name");
    project.refuses(&[&with_item("item:json")], "from `bank.v1.Item` to `google.protobuf.Value`");
}

#[test]
fn an_authors_key_does_not_take_the_keys_number() {
    let project = Project::of(&wallet_taking("a"));
    project.update(&[&wallet_taking("key:string a")]);
    let key = "string agent_key = 1 [(afdg.key) = true]; int64 a = 2;";
    assert_eq!(project.body(BANK, "WalletAddRequest"), format!("{key} string key = 3;"));
    project.update(&[&wallet_taking("a")]);
    assert_eq!(project.body(BANK, "WalletAddRequest"), format!("reserved 3; reserved \"key\"; {key}"));
}

#[test]
fn renamed_classes_keep_their_numbers_even_if_they_swap_names() {
    let named = |outer, inner, fields: [&str; 2]| {
        wallet(&[message("", ""), message(inner, fields[0]), message(outer, fields[1])])
    };
    let project = Project::of(&named("Order", "Line", ["x y", "id line:1"]));
    project.update(&[&named("Cart", "Item", ["y x", "line:1"])]);
    let (outer, inner) = ("reserved 1; reserved \"id\";", "int64 x = 1; int64 y = 2;");
    assert_eq!(
        [project.body(BANK, "Cart"), project.body(BANK, "Item")],
        [&format!("{outer} Item line = 2;"), inner]
    );
    assert!(!project.text(BANK).contains("Order"));
    project.update(&[&named("Item", "Cart", ["y x", "line:1"])]);
    assert_eq!(
        [project.body(BANK, "Item"), project.body(BANK, "Cart")],
        [&format!("{outer} Cart line = 2;"), inner]
    );
}

#[test]
fn a_message_cannot_replace_two_with_different_numbers() {
    let messages = [message("", ""), message("A", "x y"), message("B", "y x"), message("C", "x y z")];
    let returning = |responses: [usize; 3]| {
        let methods: Vec<_> =
            ["A1", "B1", "C1"].iter().zip(responses).map(|(name, at)| method(name, 0, at)).collect();
        hello(&messages, &[agent("bank.v1.Wallet", &methods)])
    };
    let project = Project::of(&returning([1, 2, 3]));
    project.refuses(&[&returning([1, 1, 3])], "now stands where bank.v1.A and bank.v1.B did");
    project.update(&[&returning([1, 2, 1])]);
    assert_eq!(project.body(BANK, "A"), "reserved 3; reserved \"z\"; int64 x = 1; int64 y = 2;");
}

#[test]
fn renamed_events_keep_their_numbers() {
    let emitting = |version: u32, message: usize| {
        with(
            with(agent("bank.v1.Wallet", &[]), "events", json!({ "message": message })),
            "version",
            json!(version),
        )
    };
    let project = Project::of(&hello(&[message("Paid", "a b")], &[emitting(1, 0)]));
    let renamed = [message("Paid", "a b"), message("Charged", "c b")];
    project.update(&[&hello(&renamed, &[emitting(1, 0), emitting(2, 1)])]);
    for name in ["Paid", "Charged"] {
        assert_eq!(project.body(EVENTS, name), "int64 a = 1; int64 b = 2; int64 c = 3;");
    }
    project.update(&[&hello(&[message("Settled", "c")], &[emitting(2, 0)])]);
    assert_eq!(project.body(EVENTS, "Settled"), "reserved 1 to 2; reserved \"a\", \"b\"; int64 c = 3;");
}

#[test]
fn versions_form_a_union_with_the_options_of_the_newest() {
    let messages = [message("", "a"), message("Old", "x"), message("", "b"), message("New", "y")];
    let first = agent("bank.v1.Wallet", &[method("Add", 0, 1), method("Drop", 0, 1)]);
    let second = with(
        with(agent("bank.v1.Wallet", &[method("Add", 2, 3)]), "version", json!(2)),
        "releases",
        json!(true),
    );
    let project = Project::of(&hello(&messages, std::slice::from_ref(&first)));
    let both = hello(&messages, &[first, second]);
    project.update(&[&both]);
    assert_eq!(project.body(BANK, "WalletAddRequest"), format!("{KEY} int64 a = 2; int64 b = 3;"));
    assert_eq!(project.body(BANK, "New"), "int64 x = 1; int64 y = 2;");
    assert!(project.text(BANK).contains("rpc Drop") && project.text(BANK).contains("release_while_waiting"));

    let mut changed = both.clone();
    changed.types[1].methods[0].read_only = true;
    project.refuses(&[&changed], "Add is read-only in version 2, but may write in version 1");
    changed = both;
    changed.messages[2] = serde_json::from_value(message("", "a:string")).unwrap();
    project.refuses(&[&changed], "is `string` in one message or version, and `int64` in another");
}

#[test]
fn a_method_keeps_its_numbers_when_it_begins_to_subscribe() {
    let project = Project::of(&wallet_taking("a b"));
    let add = with(method("Add", 0, 1), "subscribe", json!({ "topic": "t" }));
    project.update(&[&hello(&[message("Sale", "b a"), message("", "")], &[agent("bank.v1.Wallet", &[add])])]);
    assert_eq!(project.body(EVENTS, "Sale"), "reserved 1; reserved \"key\"; int64 a = 2; int64 b = 3;");
}

fn with_rules(fields: &str, rules: Value) -> Value {
    let mut message = message("", fields);
    message["fields"][0]["rules"] = rules;
    message
}

#[test]
fn a_field_keeps_its_number_if_its_old_name_is_an_alias() {
    let project = Project::of(&wallet_taking("balance b"));
    project.update(&[&wallet(&[
        with_rules("credit b", json!({ "other_names": ["balance"] })),
        message("", ""),
    ])]);
    assert_eq!(project.body(BANK, "WalletAddRequest"), format!("{KEY} int64 credit = 2; int64 b = 3;"));
}

#[test]
fn the_field_for_marks_is_an_optional_change() {
    let taking = |tracked| {
        let mut request = with_rules("phone:string", json!({ "tracked": tracked }));
        request["fields"][0]["absent"] = json!("null");
        wallet(&[request, message("", "")])
    };
    let project = Project::of(&taking(false));
    let is_optional =
        |hello| only_declare_marks(&generate(&[&hello], project.path()).unwrap(), project.path()).unwrap();
    assert!(is_optional(taking(true)) && !is_optional(wallet_taking("other")));
    project.update(&[&taking(true)]);
    assert!(project.body(BANK, "WalletAddRequest").ends_with("repeated string afdg_given = 18999;"));
}
