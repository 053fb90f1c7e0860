//! Tests of generating. Each result must bind, and must not change when it is generated again.

mod evolution;
mod sharing;

use super::*;
use crate::{Api, Strictness, hello::PROTOCOL};
use serde_json::{Value, json};

const BANK: &str = "bank/v1/bank.proto";
const EVENTS: &str = "bank/v1/events.proto";

struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns a project in which `hello` has been generated.
    #[track_caller]
    fn of(hello: &Hello) -> Self {
        let project = Self::new();
        project.update(&[hello]);
        project
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes the files, and returns their names.
    #[track_caller]
    fn update(&self, hellos: &[&Hello]) -> Vec<String> {
        let files = generate(hellos, self.path()).unwrap();
        write(self.path(), &files).unwrap();
        assert_eq!(generate(hellos, self.path()).unwrap(), []);
        let protos = Protos::load(self.path()).unwrap();
        for hello in hellos {
            Api::bind((*hello).clone(), &protos, Strictness::Server).unwrap();
        }
        files.into_iter().map(|file| file.name).collect()
    }

    #[track_caller]
    fn refuses(&self, hellos: &[&Hello], part: &str) {
        let error = generate(hellos, self.path()).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).unwrap()
    }

    fn save(&self, name: &str, text: &str) {
        write(self.path(), &[ProtoFile { name: name.into(), text: text.into() }]).unwrap();
    }

    /// Returns the body of a message in one line.
    #[track_caller]
    fn body(&self, file: &str, message: &str) -> String {
        let text = self.text(file);
        let Some((_, rest)) = text.split_once(&format!("\nmessage {message} {{\n")) else { panic!("{text}") };
        rest.lines().take_while(|line| *line != "}").map(str::trim).collect::<Vec<_>>().join(" ")
    }
}

fn hello(messages: &[Value], types: &[Value]) -> Hello {
    let hello = json!({ "protocol": PROTOCOL, "sdk": "python 1", "messages": messages, "types": types });
    serde_json::from_value(hello).unwrap()
}

/// Returns a message. An empty name is none. A field is `name`, which is an integer, `name:kind` or `name:INDEX`.
fn message(name: &str, fields: &str) -> Value {
    let field = |field: &str| {
        let (name, kind) = field.split_once(':').unwrap_or((field, "int"));
        let kind = kind.parse::<usize>().map_or(json!(kind), |index| json!({ "message": index }));
        json!({ "name": name, "type": kind })
    };
    let fields: Vec<_> = fields.split_whitespace().map(field).collect();
    json!({ "name": (!name.is_empty()).then_some(name), "fields": fields })
}

fn method(name: &str, request: usize, response: usize) -> Value {
    json!({ "name": name, "request": request, "response": response })
}

fn agent(name: &str, methods: &[Value]) -> Value {
    json!({ "name": name, "hosted": true, "version": 1, "methods": methods })
}

fn with(mut value: Value, name: &str, entry: Value) -> Value {
    value[name] = entry;
    value
}

/// Returns a wallet whose method `Add` takes the first message and returns the last one.
fn wallet(messages: &[Value]) -> Hello {
    hello(messages, &[agent("bank.v1.Wallet", &[method("Add", 0, messages.len() - 1)])])
}

fn wallet_taking(fields: &str) -> Hello {
    wallet(&[message("", fields), message("", "")])
}

#[test]
fn a_file_has_all_options_and_kinds_of_fields() {
    let fields = json!([
        { "name": "note", "type": "string", "absent": "null", "doc": "Free text.\r\n\nEnds */ here.\u{0}" },
        { "name": "card", "type": "bytes", "absent": "omit", "oneof": "paidBy" },
        { "name": "dueAt", "type": "time" },
        { "name": "cash", "type": "bool", "absent": "omit", "oneof": "paidBy" },
        { "name": "extra", "type": { "map": ["int", "json"] }, "absent": "omit" },
        { "name": "sizes", "type": { "list": { "enum": ["s", "m"] } } },
        { "name": "address", "type": { "message": 2 } },
    ]);
    let messages = [json!({ "fields": fields }), message("Amount", "cents"), message("", "x:float next:2")];
    let subscribe =
        json!({ "topic": "a", "format": "json", "from": "end", "id_header": "i\"d\n", "key": "who" });
    let shape = json!({
        "name": "bank.v1.Wallet", "doc": "Money.", "hosted": true, "version": 1, "reentrant": true, "releases": true,
        "send_attempts_max": 3, "send_retry_ms_min": 4, "send_retry_ms_max": 5, "indexes": ["balance"],
        "topics": [{ "name": "a", "partitions": 2, "retain": "30d" }, { "name": "b", "compact": true }],
        "methods": [
            { "name": "Get", "doc": "afdg:events x", "request": 0, "response": 1, "read_only": true },
            { "name": "Watch", "request": 1, "response": 1, "streams": true },
            { "name": "OnSale", "request": 3, "response": 1, "subscribe": subscribe },
        ],
    });
    let sale = json!({ "name": "Sale", "doc": "A sale.", "fields": [{ "name": "who", "type": "string", "absent": "omit" }] });
    let mut hello = hello(&[&messages[..], &[sale]].concat(), &[shape]);
    hello.messages[2].fields[1].absent = crate::hello::Absent::Null;
    let project = Project::new();
    assert_eq!(project.update(&[&hello]), [BANK, EVENTS, OPTIONS_PROTO_NAME]);
    assert_eq!(project.text(BANK) + &project.text(EVENTS), include_str!("tests/wallet.txt"));
}

#[test]
fn unusual_names_of_fields_bind() {
    let project = Project::of(&wallet_taking("userID from_ größe 2fa message google:time content-type"));
    assert_eq!(
        project.body(BANK, "WalletAddRequest"),
        "string key = 1 [(afdg.key) = true]; int64 user_id = 2 [json_name = \"userID\"]; int64 from = 3; \
         int64 gr_u00f6_u00df_e = 4 [json_name = \"größe\"]; int64 field_2fa = 5 [json_name = \"2fa\"]; int64 message = 6; \
         google.protobuf.Timestamp google = 7; int64 content_type = 8 [json_name = \"content-type\"];"
    );
    for fields in ["userId user_id", "username user_name", "line1 line_1"] {
        Project::new().refuses(&[&wallet_taking(fields)], "can't tell apart");
    }
}

#[test]
fn references_avoid_names_that_hide_them() {
    let map = json!({ "name": "item", "type": { "map": ["string", { "message": 1 }] } });
    let request = json!({ "fields": [map, { "name": "text", "type": { "message": 2 } }] });
    let messages =
        [request, message("ItemEntry", "at:time"), message("string", "a"), message("Page[Item]", "")];
    let methods = [method("PageItem", 0, 3)];
    let project = Project::of(&hello(&messages, &[agent("acme.google.afdg.v1.Shop", &methods)]));
    let text = project.text("acme/google/afdg/v1/afdg.proto");
    for part in [
        "(.afdg.agent)",
        "returns (acme.google.afdg.v1.PageItem)",
        "v1.ItemEntry>",
        "v1.string text",
        " .google.",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
}

#[test]
fn impossible_names_are_errors() {
    let project = Project::new();
    project.refuses(&[&wallet(&[message("", ""), message("Größe", "")])], "use only ASCII letters");
    project.refuses(&[&wallet(&[message("", ""), message("Wallet", "")])], "an agent type and of a message");
    project.refuses(&[&hello(&[], &[agent("afdg.Mine", &[])])], "built-in package");
    let twins = [message("", "a:1 b:2"), message("Item", "x"), message("Item", "y"), message("", "")];
    project
        .refuses(&[&wallet(&twins)], "two different messages of bank.v1.Wallet have the name bank.v1.Item");
    let types = [agent("bank.v1.A", &[method("Get", 3, 1)]), agent("bank.v1.B", &[method("Get", 3, 2)])];
    project.refuses(&[&hello(&twins, &types)], "of bank.v1.A and bank.v1.B");
}

#[test]
fn bom_and_crlf_are_no_difference() {
    let (project, clean) = (Project::of(&wallet_taking("a b")), Project::of(&wallet_taking("a b")));
    project.save(BANK, &format!("\u{feff}{}", project.text(BANK).replace('\n', "\r\n")));
    assert_eq!(project.update(&[&wallet_taking("a b")]), [""; 0]);
    assert_eq!(project.update(&[&wallet_taking("b c")]), clean.update(&[&wallet_taking("b c")]));
    assert_eq!(project.text(BANK), clean.text(BANK));
}

#[test]
fn a_damaged_file_is_never_renumbered() {
    let hello = wallet_taking("a b");
    let project = Project::of(&hello);
    let text = project.text(BANK);
    for (damaged, finding) in [
        (text.replace("  int64 a", "<<<<<<< HEAD\n  int64 a"), "has a merge conflict"),
        (format!("<<<<<<< HEAD\n{text}"), "has a merge conflict"),
        (text.replace("b = 3", "b = 2"), "uses the number 2 twice"),
        (text.replace("b = 3", "a = 3"), "has the field WalletAddRequest.a twice"),
        (text.replace("b = 3;", "b = 3"), "bank.proto:"),
        (text[..text.find("message ").unwrap()].to_owned(), "which no file defines"),
        (String::new(), "is empty"),
    ] {
        project.save(BANK, &damaged);
        project.refuses(&[&hello], finding);
    }
}

#[test]
fn the_copy_of_the_options_is_no_difference_by_itself() {
    let project = Project::of(&wallet_taking("a"));
    let copy = project.text(OPTIONS_PROTO_NAME);
    assert_eq!(outdated_options(project.path()).unwrap(), None);
    project.save(OPTIONS_PROTO_NAME, GENERATED_MARK);
    assert_eq!(project.update(&[&wallet_taking("a")]), [""; 0]);
    assert_eq!(outdated_options(project.path()).unwrap().unwrap().text, copy);
    project.save(OPTIONS_PROTO_NAME, "// The author's own copy.");
    assert_eq!(project.update(&[&wallet_taking("b")]), [BANK]);
}

#[test]
fn a_failed_write_changes_nothing() {
    let project = Project::new();
    project.save("a.proto", "old");
    let files =
        ["a.proto", "a.proto/b.proto"].map(|name| ProtoFile { name: name.into(), text: "new".into() });
    assert!(write(project.path(), &files).unwrap_err().to_string().contains("b.proto can't be written"));
    assert_eq!((project.text("a.proto").as_str(), fs::read_dir(project.path()).unwrap().count()), ("old", 1));
}
