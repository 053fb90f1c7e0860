use crate::{Condition, Path, ValueRange, indexed_values, parse_all, split_value};
use afdg_agent::{
    inspect::item_to_json,
    item::{Kind, Node, encode},
};
use afdg_types::Reason;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

const OPERATORS: [&str; 5] = ["=", "<", "<=", ">", ">="];

#[test]
fn comparisons_are_exact() {
    for (text, item, expected) in [
        ("n = 9007199254740993", json!(9_007_199_254_740_992_u64), false),
        ("n > 9007199254740992.0", json!(9_007_199_254_740_993_u64), true),
        ("n>18446744073709551614", json!(u64::MAX), true),
        ("n < -9223372036854775807", json!(i64::MIN), true),
        ("n > 5", json!("18446744073709551616"), true),
        ("n < -9223372036854775808", json!("-9223372036854775809"), true),
        ("n = -9223372036854775809", json!(i64::MIN), false),
        ("n > 340282366920938463463374607431768211454", json!(u128::MAX.to_string()), true),
        ("n == 2", json!(2.0), true),
        ("n <= -2.5", json!(-2), false),
        (r#"n = "7""#, json!(7), false),
        ("n = 7", json!("007"), false),
        ("n != 7", json!("7a"), true),
        ("n > 100", json!("9.50"), false),
        ("n > 100", json!("1000"), true),
        ("n = 1000", json!("1E+3"), true),
        ("n = 1e5", json!("1e5"), false),
        ("n = 9.5", json!("9.50"), true),
        ("n > 0.1", json!("0.1000000000000000000001"), true),
        ("n < -0.5", json!("-0.51"), true),
        ("n = 0", json!("-0.00"), true),
        (r#"n > "100""#, json!("9.50"), true),
        ("n = 2030-01-01T00:00:00Z", json!("2029-12-31T19:00:00.000-05:00"), true),
        ("n > 2030-01-01T00:00:00Z", json!("2030-01-01T00:00:00.5Z"), true),
        ("n > 2030-01-01T00:00:00Z", json!("2030-01-01T08:00:00+09:00"), false),
        ("n >= 2028-03-01", json!("2028-02-29T23:00:00-01:00"), true),
        ("n < 2030-01-01T10:30", json!("2030-01-01T11:00:00+01:00"), true),
        ("n = 2030-01-01", json!("2030-01-01T00:00:00Z"), false),
        ("n <= 2030-01-01", json!("2030-01-01"), true),
        ("n.state = 支払済", json!({"state": "支払済"}), true),
        (r#""a.b"."c d".1 = "x = y""#, json!({"c d": [0, "x = y"]}), true),
        ("n.missing != 1", json!({}), false),
        ("n != null", json!({}), true),
        ("n = true", json!(true), true),
    ] {
        let condition = Condition::parse(text).unwrap();
        assert_eq!(
            condition.select(item).is_some_and(|value| condition.is_met_by(&value)),
            expected,
            "{text}"
        );
    }
}

#[test]
fn malformed_and_too_many_conditions_are_refused() {
    let texts = r#"|n|n =|= 1|n. = 1|n => 1|n <> 1|n ~ a|n = 1 and m = 2|n = 'a'|n = "a|"" = 1|n = [1]"#;
    for text in texts.split('|').chain(["n = -170141183460469231731687303715884105729"]) {
        assert_eq!(Condition::parse(text).unwrap_err().reason, Reason::InvalidRequest, "{text}");
    }
    assert_eq!([8, 9].map(|count| parse_all(&vec!["n = 1".to_owned(); count]).is_ok()), [true, false]);
}

#[test]
fn a_path_has_one_canonical_form() {
    for (text, canonical) in [
        (" order.status ", "order.status"),
        (r#""order"."lines".0"#, "order.lines.0"),
        (r#""a.b"."c d".""."x=\n""#, r#""a.b"."c d".""."x=\n""#),
    ] {
        let path = Path::parse(text).unwrap();
        assert_eq!((path.to_string().as_str(), &Path::parse(canonical).unwrap()), (canonical, &path));
        assert_eq!(Path::of(&path.clone().into_index("t.T")), path);
    }
    for text in ["", ".a", "a.", "a b", "a = 1", r#""".a"#, r#"a."b"#, "e".repeat(256).as_str()] {
        assert_eq!(Path::parse(text).unwrap_err().reason, Reason::InvalidRequest, "{text}");
    }
}

/// Add new values, but never edit existing ones: replicas with different programs must derive the same entries.
#[test]
fn indexed_values_are_frozen() {
    let wide = "18446744073709551616";
    let wide_text: String = wide.bytes().map(|byte| format!("{:02x}", byte + 1)).collect();
    let int_keys = Kind::Map(vec![(Kind::Unsigned(7).into(), Kind::Bool(false).into())]);
    for (path, kind, frozen) in [
        ("n", Kind::Nil, "01".to_owned()),
        ("n", Kind::Bool(true), "0201".to_owned()),
        ("n", Kind::F64(-0.0), "03800000000000000001".to_owned()),
        ("n", Kind::Signed(-2), "033fffffffffffffff01".to_owned()),
        ("n", Kind::F32(0.1), "03bfb999999999999a01".to_owned()),
        ("n", Kind::Unsigned((1 << 53) + 1), format!("03c34000000000000002{:032x}", 1)),
        ("n", Kind::Wide((1_u128 << 64).into()), format!("03c3f000000000000001 04{wide_text}00")),
        ("n", Kind::F64(f64::NAN), "044f624f00".to_owned()),
        ("n", Kind::Text("a\0".to_owned()), "04620100".to_owned()),
        ("n", Kind::Text("a".repeat(300)), format!("04{}00", "62".repeat(256))),
        ("n", Kind::Bytes(vec![0; 16]), String::new()),
        ("n", int_keys.clone(), String::new()),
        ("n.7", int_keys, "0200".to_owned()),
    ] {
        let values = indexed_values(&Path::parse(path).unwrap().fields, &item(kind.clone()));
        let hex = |value: &Vec<u8>| value.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(values.iter().map(hex).collect::<Vec<_>>().join(" "), frozen, "{kind:?}");
        assert!(
            values.iter().all(|value| split_value(&[&value[..], &b"\0r"[..]].concat()).unwrap().1 == b"\0r")
        );
    }
}

#[test]
fn a_range_contains_the_matches_and_no_other_short_value() {
    let items: Vec<_> = scalars().into_iter().map(item).collect();
    for operand in operands() {
        for operator in OPERATORS {
            let text = format!("n {operator} {operand}");
            let conditions = [Condition::parse(&text).unwrap()];
            for item in &items {
                let (is_met, is_listed) = (is_met(&conditions, item), is_listed(&conditions, item));
                // All texts that begin like a number are candidates for a number.
                let is_decimal = item_to_json(item).is_string() && !operand.starts_with('"');
                let may_list_more = operand.len() > 256 || is_decimal;
                assert!(is_met == is_listed || (is_listed && may_list_more), "{text}: {item:?}");
            }
        }
    }
}

#[test]
fn conditions_on_the_path_narrow_the_range() {
    let range = |texts: &[&str]| {
        let conditions: Vec<_> = texts.iter().map(|text| Condition::parse(text).unwrap()).collect();
        ValueRange::of(&conditions, &Path::parse("n.a").unwrap().into_index("t.T"))
    };
    assert_eq!(range(&["n.a != 1", "n.b = 1", "m.a = 1", "n = 1"]), None);
    assert_eq!(range(&["n.a >= 5", "n.b = 1", "n.a <= 5.0"]), range(&["n.a = 5"]));
    assert_eq!(range(&["n.a > x", "n.a = 5"]), range(&["n.a = 5"]));
    let is_one_value = |text: &str| range(&[text]).unwrap().is_one_value();
    assert_eq!(
        ["n.a = 5", "n.a = null", "n.a >= 5", "n.a > null"].map(is_one_value),
        [true, true, false, false]
    );

    let both_kinds = ["n > 5", r#"n < "2""#].map(|text| Condition::parse(text).unwrap());
    let wide = item(Kind::Wide((1_u128 << 64).into()));
    assert!(is_met(&both_kinds, &wide) && is_listed(&both_kinds, &wide));
}

#[test]
fn an_index_agrees_with_the_json_form_of_an_unreadable_item() {
    let deep = [[0x91; 100].as_slice(), &[0xc0]].concat();
    let size = [Condition::parse("n.bytes = 101").unwrap()];
    assert!(is_met(&size, &deep) && is_listed(&size, &deep));
    let error = [Condition::parse("n.unreadable > a").unwrap()];
    assert_eq!(ValueRange::of(&error, &error[0].path().clone().into_index("t.T")), None);
    assert!(indexed_values(&error[0].path().fields, &deep).is_empty());
}

#[test]
fn values_of_every_encoding_are_skipped() {
    let mut encodings: Vec<Vec<u8>> = vec![vec![0xc0], vec![0xe0], vec![0x92, 0x81, 0xa0, 0x90, 0x01]];
    let fixed = [4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17];
    encodings.extend((0xca..).zip(fixed).map(|(marker, bytes)| [vec![marker], vec![1; bytes]].concat()));
    // The markers of growing lengths, and the bytes that follow a length of 1.
    for (markers, first_width, bytes) in [
        (0xc4..=0xc6, 1, 1),
        (0xc7..=0xc9, 1, 2),
        (0xd9..=0xdb, 1, 1),
        (0xdc..=0xdd, 2, 1),
        (0xde..=0xdf, 2, 2),
    ] {
        for (step, marker) in markers.enumerate() {
            encodings.push([vec![marker], vec![0; (first_width << step) - 1], vec![1; 1 + bytes]].concat());
        }
    }
    let second = [Condition::parse("n.1 = true").unwrap()];
    for encoding in encodings {
        let item = [&[0x92], encoding.as_slice(), &[0xc3]].concat();
        assert!(is_met(&second, &item) && is_listed(&second, &item), "{item:x?}");
    }
}

proptest! {
    #[test]
    fn an_index_lists_every_match_of_any_item(
        kind in tree(),
        damage in proptest::option::weighted(0.3, (any::<usize>(), any::<u8>())),
    ) {
        let mut item = item(kind);
        if let Some((position, byte)) = damage {
            let position = position % item.len();
            item[position] = byte;
        }
        let mut values = Vec::new();
        collect_values(&Path::parse("n").unwrap(), &item_to_json(&item), &mut values);
        for (path, value) in values.into_iter().filter(|(path, _)| path.fields != ["unreadable"]) {
            // The JSON text of a long value with escapes can exceed the length of a condition.
            let Ok(condition) = Condition::parse(&format!("{path} = {value}")) else { continue };
            let conditions = [condition];
            prop_assert!(is_met(&conditions, &item) && is_listed(&conditions, &item), "{} = {}", path, value);
        }
    }

    #[test]
    fn numbers_have_the_order_of_their_bytes(one in number(), other in number(), operator in select(OPERATORS.to_vec())) {
        let shown = item_to_json(&item(other));
        let operand = shown.as_str().map_or_else(|| shown.to_string(), str::to_owned);
        let (conditions, item) = ([Condition::parse(&format!("n {operator} {operand}")).unwrap()], item(one));
        let index = conditions[0].path().clone().into_index("t.T");
        let range = ValueRange::of(&conditions, &index).unwrap();
        let in_range = |value: &Vec<u8>| (range.start()..range.end()).contains(&value.as_slice());
        prop_assert_eq!(is_met(&conditions, &item), indexed_values(&[], &item).iter().any(in_range));
    }

    #[test]
    fn decimals_are_compared_and_listed_by_value(
        (one, other) in (-1_200..1_200_i32, -1_200..1_200_i32),
        (is_same, form, operator) in (any::<bool>(), 0..4_usize, select(OPERATORS.to_vec())),
    ) {
        let [stored, operand] = [one, if is_same { one } else { other }].map(|cents| f64::from(cents) / 100.0);
        let scientific = format!("{stored:E}").replace('E', "E+").replace("+-", "-");
        let forms = [format!("{stored}"), format!("{stored:.2}"), format!("{stored:.5}"), scientific];
        let conditions = [Condition::parse(&format!("n {operator} {operand}")).unwrap()];
        let (text, expected) = (item(Kind::Text(forms[form].clone())), is_met(&conditions, &item(Kind::F64(stored))));
        prop_assert_eq!(is_met(&conditions, &text), expected);
        prop_assert!(!expected || is_listed(&conditions, &text));
    }

    #[test]
    fn times_are_compared_and_listed_by_value(
        [(one, one_zone), (other, other_zone)] in [(0..96_i32, -23..24_i32), (0..96, -23..24)],
        operator in select(OPERATORS.to_vec()),
    ) {
        let text = |hours: i32, zone: i32| {
            let days = ["02-26", "02-27", "02-28", "02-29", "03-01", "03-02"];
            let local = (hours + zone + 24) as usize;
            format!("2028-{}T{:02}:00:00{zone:+03}:00", days[local / 24], local % 24)
        };
        let numbers = [Condition::parse(&format!("n {operator} {other}")).unwrap()];
        let expected = is_met(&numbers, &item(Kind::Signed(one.into())));
        let conditions = [Condition::parse(&format!("n {operator} {}", text(other, other_zone))).unwrap()];
        let time = item(Kind::Text(text(one, one_zone)));
        prop_assert_eq!(is_met(&conditions, &time), expected);
        prop_assert!(!expected || is_listed(&conditions, &time));
    }
}

fn item(kind: Kind) -> Vec<u8> {
    encode(&Node::from(kind)).unwrap()
}

fn is_met(conditions: &[Condition], item: &[u8]) -> bool {
    conditions.iter().all(|one| one.select(item_to_json(item)).is_some_and(|value| one.is_met_by(&value)))
}

/// Returns `true` if an index of the first condition's path has an entry of the item in the range of the conditions.
fn is_listed(conditions: &[Condition], item: &[u8]) -> bool {
    let index = conditions[0].path().clone().into_index("t.T");
    let ranges = ValueRange::all(conditions, &index).unwrap();
    let mut entries =
        indexed_values(&index.fields, item).into_iter().map(|value| [value, vec![0x10]].concat());
    entries.any(|entry| ranges.iter().any(|range| (range.start()..range.end()).contains(&entry.as_slice())))
}

/// Collects the values that are neither lists nor objects, with their paths.
fn collect_values(path: &Path, value: &Value, found: &mut Vec<(Path, Value)>) {
    let children: Vec<(String, &Value)> = match value {
        Value::Array(elements) => {
            elements.iter().enumerate().map(|(at, one)| (at.to_string(), one)).collect()
        }
        Value::Object(fields) => fields.iter().map(|(name, one)| (name.clone(), one)).collect(),
        _ => {
            found.push((path.clone(), value.clone()));
            return;
        }
    };
    for (name, child) in children {
        let mut path = path.clone();
        path.fields.push(name);
        collect_values(&path, child, found);
    }
}

/// Returns values at the borders of each kind.
fn scalars() -> Vec<Kind> {
    let long = |more: &str| "x".repeat(255) + more;
    let texts = ["", "\0", "a", "a\0", "ab", "é", "0", "7", "NaN", "true", "+018446744073709551616"];
    let floats =
        [f64::NEG_INFINITY, f64::MIN, -2.5, -0.0, 0.0, f64::MIN_POSITIVE, 7.0, 2_f64.powi(64), f64::NAN];
    let mut kinds = vec![Kind::Nil, Kind::Bool(false), Kind::Bool(true), Kind::F32(0.1)];
    kinds.extend(texts.map(|text| Kind::Text(text.to_owned())));
    kinds.extend(["", "a", "aa", "ab", "é", "ê"].map(|more| Kind::Text(long(more))));
    kinds.extend(floats.map(Kind::F64));
    kinds.extend([0, 7, 1 << 53, (1 << 53) + 1, u64::MAX - 1, u64::MAX].map(Kind::Unsigned));
    kinds.extend([-2, i64::MIN, i64::MIN + 1].map(Kind::Signed));
    kinds.extend([7, i128::MIN, i128::MAX, -(1 << 63) - 1].map(|number| Kind::Wide(number.into())));
    kinds.extend([1 << 64, u128::MAX - 1, u128::MAX].map(|number| Kind::Wide(number.into())));
    kinds.extend([vec![], vec![7], vec![0; 16], vec![0xab; 16]].map(Kind::Bytes));
    kinds
}

/// Returns the [`scalars`] as conditions write them. Wide integers occur both as texts and as numbers.
fn operands() -> Vec<String> {
    let mut operands = Vec::new();
    for kind in scalars() {
        if let Kind::Wide(wide) = &kind {
            operands.push(wide.to_string());
        }
        operands
            .extend(Some(item_to_json(&item(kind))).filter(|one| !one.is_array()).map(|one| one.to_string()));
    }
    operands
}

fn number() -> BoxedStrategy<Kind> {
    let near = (0..127_u32, -2..=2_i128, any::<bool>()).prop_map(|(bits, step, is_negative)| {
        let number = (1_i128 << bits) + step;
        if is_negative { -number } else { number }
    });
    prop_oneof![
        near.clone().prop_map(|number| Kind::Wide(number.into())),
        near.prop_map(|number| Kind::F64(number as f64)),
        any::<u128>().prop_map(|number| Kind::Wide(number.into())),
        any::<i64>().prop_map(Kind::Signed),
        any::<f64>().prop_map(Kind::F64),
        any::<f32>().prop_map(Kind::F32),
    ]
    .boxed()
}

/// Generates items whose maps have keys of any kind, which may collide.
fn tree() -> BoxedStrategy<Kind> {
    let names = ["a", "b", "0", "7", "bytes", "true"].map(|name| Kind::Text(name.to_owned()));
    let key = prop_oneof![4 => select(names.to_vec()), 1 => select(scalars())].boxed();
    let branch = move |inner: BoxedStrategy<Kind>| {
        let node = inner.prop_map(Node::from).boxed();
        prop_oneof![
            1 => vec(node.clone(), 0..4).prop_map(Kind::List),
            2 => vec((key.clone().prop_map(Node::from), node), 0..4).prop_map(Kind::Map),
        ]
    };
    select(scalars()).prop_recursive(3, 24, 4, branch).boxed()
}
