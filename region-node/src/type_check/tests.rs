//! Changes of a `.proto` and of stored types, and what the check says about them.

use super::*;
use afdg_agent::{
    Context, NativeHost, async_trait,
    host::{MethodDescription, TurnFailure, TypeDescription},
    native::{Handlers, Reply},
};
use serde::de::DeserializeOwned;
use serde_json::json;

const PROTO: &str = "
    syntax = 'proto3';
    package t;
    service S { rpc Put(Order) returns (Line); rpc Get(Order) returns (Line);
                rpc Watch(Order) returns (stream Line); }
    message Order { string key = 1; int32 cents = 2; int32 tax = 3; map<string, Line> lines = 4; reserved 9; }
    message Line { Order parent = 1; State state = 2; oneof how { string card = 3; string bank = 4; } }
    enum State { NEW = 0; PAID = 1; }";

struct NoHandlers;

#[async_trait]
impl Handlers for NoHandlers {
    async fn handle(&self, _: &mut Context, method: &str, _: Bytes) -> Result<Reply, TurnFailure> {
        Err(TurnFailure::UnknownMethod(method.to_owned()))
    }
}

fn compile(proto: &str) -> TypeDescription {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("t.proto"), proto).unwrap();
    let files = protox::compile(["t.proto"], [folder.path()]).unwrap();
    let methods = files.file[0].service[0].method.iter().map(|method| MethodDescription {
        name: method.name().to_owned(),
        read_only: method.name() == "Get",
        key_field: Some(1),
        request: method.input_type()[1..].to_owned(),
        response: method.output_type()[1..].to_owned(),
    });
    TypeDescription {
        name: "t.S".to_owned(),
        descriptors: files.encode_to_vec().into(),
        methods: methods.collect(),
        send_retry: Default::default(),
        reentrancy: Default::default(),
        version: 1,
        is_eager: false,
    }
}

/// Checks a type against a grid with [`PROTO`] and one stored item.
fn report(new: afdg_agent::AgentType) -> Report {
    let item = rmp_serde::to_vec_named(&json!({"cents": 300, "lines": [{"state": "Paid"}]})).unwrap().into();
    let items = [SampledItem { key: "a".to_owned(), entity: "order-1".to_owned(), item }];
    check(&NativeHost::new().with(new), &(&hosted::type_info(&compile(PROTO))).into(), &items)
}

fn edited(from: &str, to: &str) -> Report {
    assert!(PROTO.contains(from), "{from}");
    changed(|description| *description = compile(&PROTO.replace(from, to)))
}

fn changed(change: impl FnOnce(&mut TypeDescription)) -> Report {
    let mut description = compile(PROTO);
    change(&mut description);
    report(afdg_agent::AgentType::new(description, NoHandlers).with_entity::<serde_json::Value>("*"))
}

fn declared<T: DeserializeOwned>(key: &str) -> Report {
    report(afdg_agent::AgentType::new(compile(PROTO), NoHandlers).with_entity::<T>(key))
}

#[derive(Deserialize, Serialize)]
struct Order<Cents, Line> {
    cents: Cents,
    lines: Vec<Line>,
}

#[derive(Deserialize, Serialize)]
struct Line<State, Note = Option<String>> {
    state: State,
    note: Note,
}

#[derive(Deserialize, Serialize)]
struct Renamed {
    #[serde(alias = "state")]
    status: String,
    #[serde(default)]
    note: String,
}

#[derive(Deserialize)]
struct Empty {}

#[derive(Deserialize)]
enum FewerStates {
    New,
}

#[derive(Deserialize)]
enum MoreStates {
    Cancelled,
    New,
    Paid,
}

#[test]
fn incompatible_changes_are_errors() {
    let cases = [
        (edited("int32 tax = 3;", ""), "field t.Order.tax is missing"),
        (edited("int32 cents", "string cents"), "from int32 to string"),
        (edited("int32 cents", "sint32 cents"), "from int32 to sint32"),
        (edited("int32 tax", "repeated int32 tax"), "to repeated int32"),
        (edited("cents = 2; int32 tax = 3", "cents = 3; int32 tax = 2"), "moved from number 2 to 3"),
        (edited("reserved 9;", "bool gift = 9;"), "uses the reserved number 9"),
        (edited("map<string,", "map<int64,"), "LinesEntry.key has changed"),
        (edited("State state = 2; oneof how {", "oneof how { State state = 2;"), "joined or left a oneof"),
        (edited("string bank", "bool bank"), "t.Line.bank has changed"),
        (edited("PAID = 1;", ""), "value PAID of t.State is missing"),
        (edited("PAID = 1;", "SENT = 1; PAID = 2;"), "PAID of t.State has moved"),
        (edited("rpc Put", "rpc Place"), "method Put is missing"),
        (edited("Get(Order) returns (", "Get(Order) returns (stream "), "method Get now streams"),
        (edited("stream Line", "Line"), "method Watch no longer streams"),
        (edited("Put(Order)", "Put(Line)"), "from string to message"),
        (changed(|new| new.methods[1].read_only = false), "Get is no longer read-only"),
        (changed(|new| new.methods[0].key_field = None), "key from field 1"),
        (changed(|new| new.name.push('2')), "lacks this type"),
        (declared::<Order<i64, Line<String, String>>>("order-*"), "missing field `note`"),
        (declared::<Order<String, Line<String>>>("order-*"), "can't be read"),
        (declared::<Order<u8, Line<String>>>("order-*"), "integer `300`"),
        (declared::<Order<i64, Line<FewerStates>>>("order-*"), "unknown variant `Paid`"),
        (
            declared::<Order<i64, Line<String>>>("purchase-*"),
            "'order-1' of agent 'a' is stored, but not declared",
        ),
    ];
    for (report, error) in cases {
        assert!(report.errors.iter().any(|found| found.contains(error)), "{error}: {report:?}");
    }
}

#[test]
fn compatible_changes_are_accepted() {
    let cases = [
        changed(|_| {}),
        edited("reserved 9;", "reserved 9; bool gift = 5;"),
        edited("int32 tax = 3;", "reserved 3;"),
        edited("int32 tax", "optional int32 tax"),
        edited("int32 cents = 2; int32 tax = 3;", "int32 tax = 3; int32 cents = 2;"),
        edited("string bank = 4;", "string bank = 4; bool cash = 5;"),
        edited("Line", "Position"),
        edited("PAID = 1;", "PAID = 1; SENT = 2;"),
        edited("PAID = 1;", "reserved 1;"),
        edited("rpc Put", "rpc Cancel(Order) returns (Order); rpc Put"),
        changed(|new| new.methods[0].read_only = true),
        declared::<Order<i64, Line<String>>>("order-*"),
        declared::<Order<Option<f64>, Line<String>>>("order-1"),
        declared::<Order<i64, Line<MoreStates>>>("order-*"),
        declared::<Order<i64, Renamed>>("order-*"),
    ];
    for (number, report) in cases.into_iter().enumerate() {
        assert_eq!(
            report,
            Report { agent_type: "t.S".to_owned(), items_checked: 1, ..Report::default() },
            "case {number}"
        );
    }
}

#[test]
fn doubtful_changes_are_warnings() {
    let cases = [
        (edited("int32 tax", "int32 vat"), "tax is now vat"),
        (declared::<Order<i64, Empty>>("order-*"), "ignores: lines.0.state"),
        (report(afdg_agent::AgentType::new(compile(PROTO), NoHandlers)), "stored data is not checked"),
    ];
    for (report, warning) in cases {
        assert!(report.errors.is_empty() && report.warnings[0].contains(warning), "{warning}: {report:?}");
    }
}

#[test]
fn new_types_are_checked_unless_the_input_selects_types_or_is_of_an_earlier_cli() {
    let new = crate::server::declared::testing::description("");
    let host = NativeHost::new().with(afdg_agent::AgentType::new(new, NoHandlers));
    let reported = |input: Vec<u8>| {
        let mut printed = Vec::new();
        serve(&host, input.as_slice(), &mut printed).unwrap();
        let reports: Vec<Report> = serde_json::from_slice(&printed).unwrap();
        reports.into_iter().map(|report| report.agent_type).collect::<Vec<_>>()
    };
    let deployed = Some(AgentType { name: "t.S".to_owned(), ..Default::default() });
    let earlier =
        afdg_proto::pb::admin::InspectTypeResponse { r#type: deployed.clone(), ..Default::default() };
    assert_eq!(reported(earlier.encode_length_delimited_to_vec()), ["t.S"]);
    let some = Input { deployed, existing: Some(Existing::default()), ..Input::default() };
    assert_eq!(reported(some.encode_length_delimited_to_vec()), ["t.S"]);
    let all = Input { is_of_all_types: true, ..some };
    assert_eq!(reported(all.encode_length_delimited_to_vec()), ["t.S", "t.Sum"]);
}

#[test]
fn a_number_with_another_meaning_is_a_contradiction_and_a_rollback_is_none() {
    let find = |from: &str, to: &str| {
        assert!(PROTO.contains(from), "{from}");
        let [old, new] = [PROTO, &PROTO.replace(from, to)].map(|proto| compile(proto).descriptors);
        contradictions::find("t.S", &old, &new)
    };
    let swapped = find("int32 cents = 2; int32 tax = 3;", "int32 tax = 2; int32 cents = 3;");
    assert_eq!(
        swapped,
        ["t.Order.cents has moved from number 2 to 3", "t.Order.tax has moved from number 3 to 2"]
    );
    assert_eq!(find("string card = 3", "double card = 3"), ["t.Line.card has changed from string to double"]);
    for (from, to) in
        [("int32 tax = 3;", ""), ("int32 tax", "int64 vat"), ("rpc Get(Order) returns (Line);", "")]
    {
        assert_eq!(find(from, to), [""; 0], "{from}");
    }
}
