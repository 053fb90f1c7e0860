//! Folders with several programs, packages and hand-written files.

use super::*;

const BY_HAND: &str = "syntax = \"proto3\";\npackage bank.v1;\nimport \"afdg/options.proto\";\n";

fn subscriber(name: &str, request: usize, key: Option<&str>) -> Value {
    agent(name, &[with(method("On", request, 0), "subscribe", json!({ "topic": "t", "key": key }))])
}

fn publisher(name: &str, message: usize) -> Value {
    with(agent(name, &[]), "publishes", json!([message]))
}

#[test]
fn two_programs_keep_each_others_types_and_fields() {
    let program = |name, fields, doc| {
        let amount = with(message("Amount", fields), "doc", json!(doc));
        hello(
            &[message("", "a"), amount],
            &[with(agent(name, &[method("Get", 0, 1)]), "doc", json!("Two\nlines."))],
        )
    };
    let (wallet, safe) = (program("bank.v1.Wallet", "x y", "One."), program("bank.v1.Safe", "z y", "Other."));
    let project = Project::of(&wallet);
    project.update(&[&safe]);
    assert_eq!(project.body(BANK, "Amount"), "int64 x = 1; int64 y = 2; int64 z = 3;");
    assert_eq!(project.update(&[&wallet]), [""; 0]);
}

#[test]
fn hand_written_files_are_imported_and_left_alone() {
    let project = Project::new();
    let text = format!(
        "{BY_HAND}service Safe {{ option (afdg.agent) = {{}}; }}\nmessage Amount {{ int32 cents = 7; }}\n"
    );
    project.save(BANK, &text);
    assert_eq!(project.update(&[&hello(&[], &[agent("bank.v1.Safe", &[])])]), [""; 0]);
    project.update(&[&wallet(&[message("", ""), message("Amount", "cents")])]);
    let generated = project.text("bank/v1/bank_generated.proto");
    assert!(generated.contains("import \"bank/v1/bank.proto\";") && !generated.contains("message Amount"));
    assert_eq!(project.text(BANK), text);
}

#[test]
fn a_type_can_move_to_a_hand_written_file() {
    let (wallet, safe) = (wallet_taking("a"), hello(&[], &[agent("bank.v1.Safe", &[])]));
    let project = Project::of(&wallet);
    project.save("wallet.proto", &project.text(BANK).replace(GENERATED_MARK, "//"));
    project.update(&[&wallet]);
    assert!(!project.text(BANK).contains("Wallet"));
    project.update(&[&safe, &wallet]);
}

#[test]
fn options_of_the_file_and_messages_of_importers_stay() {
    let project = Project::of(&wallet(&[message("", ""), message("Amount", "cents")]));
    let option = "\noption go_package = \"bank/v1\";\n";
    project.save(BANK, &(project.text(BANK) + option));
    project.save("a.proto", &format!("{BY_HAND}import \"{BANK}\";\nmessage Own {{ Amount amount = 1; }}\n"));
    project.update(&[&wallet_taking("")]);
    assert!(project.text(BANK).contains(option));
    assert_eq!(project.body(BANK, "Amount"), "int64 cents = 1;");
}

#[test]
fn packages_can_subscribe_to_each_other() {
    let messages =
        [message("", ""), message("Sale", "who:string line:3"), message("Paid", "x"), message("Line", "y")];
    let shop = with(subscriber("shop.v1.Shop", 2, None), "publishes", json!([1]));
    let bank = with(subscriber("bank.v1.Wallet", 1, Some("who")), "publishes", json!([2]));
    let project = Project::of(&hello(&messages, &[shop, bank]));
    assert!(project.text(BANK).contains("rpc On(shop.v1.Sale)"));
    assert_eq!(
        project.body("shop/v1/events.proto", "Sale"),
        "string who = 1 [(afdg.key) = true]; Line line = 2;"
    );

    let messages = [message("a.A", "b:1"), message("b.B", "c:2"), message("a.C", "")];
    Project::new().refuses(&[&hello(&messages, &[publisher("a.T", 0)])], "can't import each other");
}

#[test]
fn a_subscriber_finds_the_publisher_of_another_program() {
    let shop = hello(&[message("Sale", "who:string cents")], &[publisher("shop.v1.Shop", 0)]);
    let bank = hello(
        &[message("", ""), message("Sale", "who:string")],
        &[subscriber("bank.v1.Wallet", 1, Some("who"))],
    );
    let project = Project::of(&shop);
    project.update(&[&bank]);
    assert_eq!(
        project.body("shop/v1/events.proto", "Sale"),
        "string who = 1 [(afdg.key) = true]; int64 cents = 2;"
    );
    assert_eq!(project.update(&[&shop]), [""; 0]);
}

#[test]
fn a_message_that_is_no_longer_published_keeps_its_numbers() {
    let publishing = |fields| hello(&[message("Sale", fields)], &[publisher("bank.v1.Wallet", 0)]);
    let project = Project::of(&publishing("a b"));
    project.update(&[&wallet_taking("")]);
    project.update(&[&publishing("b a")]);
    assert_eq!(project.body(EVENTS, "Sale"), "int64 a = 1; int64 b = 2;");
}

#[test]
fn subscribers_agree_on_the_key() {
    let messages = [message("", ""), message("Sale", "who:string"), message("afdg.Record", "topic:string")];
    let refuses = |types: &[Value], finding| Project::new().refuses(&[&hello(&messages, types)], finding);
    refuses(&[subscriber("a.A", 1, Some("who")), subscriber("a.B", 1, None)], "with different keys");
    refuses(&[subscriber("a.A", 2, Some("topic"))], "takes raw records");
    let project = Project::of(&hello(&messages, &[subscriber("bank.v1.Wallet", 2, None)]));
    assert!(project.text(BANK).contains("rpc On(afdg.Record)"));
    project.update(&[&hello(&messages, &[subscriber("a.A", 1, Some("who"))])]);
    project.refuses(&[&hello(&messages, &[subscriber("a.B", 1, None)])], "with another key than a.A");
}
