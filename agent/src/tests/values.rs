//! Values read back as they were written, also those that earlier releases have stored.

use super::{Stored, outside::grid_of};
use crate::{
    Action, AgentError, Call, Context,
    declared::Declared,
    host::{ItemCheck, TurnFailure},
    item::{decode, encode},
    native::{self, Handlers, Reply},
};
use proptest::{collection, option, prelude::*};
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fmt::Debug,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4},
    time::{Duration, SystemTime},
};
use time::OffsetDateTime;
use uuid::Uuid;

/// The ways in which serde can embed a value. Most of them pass through its buffer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape<T> {
    Plain(T),
    Internal(Internal<T>),
    Adjacent(Adjacent<T>),
    Untagged(Untagged<T>),
    Flat(Flat<T>),
    /// The same type inside and outside of the buffer.
    Both(T, Vec<Internal<T>>),
    /// A buffer that is filled from another one.
    Nested(Untagged<Flat<Adjacent<T>>>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal<T> {
    Unit,
    Struct { value: T },
    Newtype(Field<T>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
enum Adjacent<T> {
    Unit,
    Tuple(T, u8),
    Struct { value: T },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Flag(bool),
    Value(T),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    own: u8,
    #[serde(flatten)]
    inner: Field<T>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Field<T> {
    value: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Lookalike {
    Unit,
    V4([u8; 4]),
    Pair(u8, i64),
    Named { letter: char },
}

/// Types with two forms, beside types that look like their compact forms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Ordinary {
    addresses: (IpAddr, Option<Ipv4Addr>, Ipv6Addr, SocketAddr, SocketAddrV4),
    by_address: BTreeMap<IpAddr, Vec<u8>>,
    lookalikes: ([u8; 4], [u8; 16], (Ipv4Addr, u16), Lookalike, Value),
    id: Uuid,
    times: (OffsetDateTime, time::Date, time::Time, time::Duration, time::Weekday, SystemTime, Duration),
    price: Decimal,
    by_number: BTreeMap<i32, f32>,
    marker: Marker,
}

fn ordinary() -> impl Strategy<Value = Ordinary> {
    let socket = || any::<(IpAddr, u16)>().prop_map(SocketAddr::from);
    let addresses =
        (any::<IpAddr>(), any::<Option<Ipv4Addr>>(), any::<Ipv6Addr>(), socket(), any::<SocketAddrV4>());
    let lookalike = prop_oneof![
        Just(Lookalike::Unit),
        any::<[u8; 4]>().prop_map(Lookalike::V4),
        any::<(u8, i64)>().prop_map(|(one, other)| Lookalike::Pair(one, other)),
        any::<char>().prop_map(|letter| Lookalike::Named { letter }),
    ];
    let json = any::<[u8; 4]>().prop_map(|list| json!({"list": list, "map": {"V4": list}}));
    let times = (0..4_000_000_000_u64, 0..1_000_000_000_u32).prop_map(|(seconds, nanos)| {
        let duration = Duration::new(seconds, nanos);
        let at = OffsetDateTime::UNIX_EPOCH + duration;
        let since = at - OffsetDateTime::UNIX_EPOCH;
        (at, at.date(), at.time(), since, at.weekday(), SystemTime::UNIX_EPOCH + duration, duration)
    });
    (
        addresses,
        collection::btree_map(any::<IpAddr>(), collection::vec(any::<u8>(), 0..6), 0..3),
        (any::<[u8; 4]>(), any::<[u8; 16]>(), any::<(Ipv4Addr, u16)>(), lookalike, json),
        any::<[u8; 16]>().prop_map(|bytes| uuid::Builder::from_random_bytes(bytes).into_uuid()),
        times,
        (any::<i64>(), 0..20_u32).prop_map(|(digits, scale)| Decimal::new(digits, scale)),
        collection::btree_map(any::<i32>(), -1e6..1e6_f32, 0..3),
    )
        .prop_map(|(addresses, by_address, lookalikes, id, times, price, by_number)| Ordinary {
            addresses,
            by_address,
            lookalikes,
            id,
            times,
            price,
            by_number,
            marker: Marker,
        })
}

/// A type with two forms that the reader does not know.
#[derive(Clone, Debug, PartialEq)]
struct Cents(u32);

impl Serialize for Cents {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.collect_str(&format_args!("{} ct", self.0)),
            false => self.0.to_le_bytes().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Cents {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Deserialize::deserialize(deserializer).map(u32::from_le_bytes).map(Self);
        }
        String::deserialize(deserializer)?
            .trim_end_matches(" ct")
            .parse()
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}

/// Values that MessagePack alone does not describe.
type Noted = (Vec<Option<Option<Cents>>>, Option<()>, BTreeMap<String, Cents>, IpAddr);

fn noted() -> impl Strategy<Value = Noted> {
    let cents = || any::<u32>().prop_map(Cents);
    let options = collection::vec(option::of(option::of(cents())), 0..4);
    (options, any::<Option<()>>(), collection::btree_map("[a-c]", cents(), 0..3), any::<IpAddr>())
}

fn shapes<T: Clone>(value: T) -> [Shape<T>; 10] {
    let value = || value.clone();
    let list = vec![Internal::Unit, Internal::Struct { value: value() }];
    [
        Shape::Plain(value()),
        Shape::Internal(Internal::Struct { value: value() }),
        Shape::Internal(Internal::Newtype(Field { value: value() })),
        Shape::Adjacent(Adjacent::Unit),
        Shape::Adjacent(Adjacent::Tuple(value(), 1)),
        Shape::Adjacent(Adjacent::Struct { value: value() }),
        Shape::Untagged(Untagged::Value(value())),
        Shape::Flat(Flat { own: 1, inner: Field { value: value() } }),
        Shape::Both(value(), list),
        Shape::Nested(Untagged::Value(Flat { own: 1, inner: Field { value: Adjacent::Tuple(value(), 1) } })),
    ]
}

/// Returns the bytes that earlier releases write.
fn earlier(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).unwrap()
}

#[track_caller]
fn reads_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(decode::<T>(&earlier(&value)).as_ref(), Ok(&value), "as stored earlier");
    assert_eq!(decode::<T>(&encode(&value).unwrap()), Ok(value));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn ordinary_types_read_back_in_every_shape_with_or_without_notes(value in ordinary()) {
        let plain = Shape::Plain(value.clone());
        prop_assert_eq!(encode(&plain).unwrap(), earlier(&plain));
        shapes(value).into_iter().for_each(reads_back);
    }

    #[test]
    fn notes_restore_values_and_change_nothing_for_earlier_releases(value in noted()) {
        for shape in shapes(value) {
            let (item, before) = (encode(&shape).unwrap(), earlier(&shape));
            prop_assert!(item.starts_with(&before));
            let read_earlier = |item| rmp_serde::from_slice::<Shape<Noted>>(item).ok();
            prop_assert_eq!(read_earlier(&item), read_earlier(&before));
            prop_assert_eq!(decode(&item), Ok(shape));
        }
    }

    #[test]
    fn wide_integers_read_back_beside_a_buffer(signed: i128, unsigned: u128, shift in 0..128_u32, address: IpAddr) {
        reads_back((signed >> shift, unsigned >> shift, Internal::Struct { value: address }));
    }
}

#[test]
fn stored_bytes_keep_their_meaning() {
    let address = IpAddr::from([10, 0, 0, 1]);
    let tagged = b"\x82\xa4type\xa6Struct\xa5value\x81\xa2V4\x94\x0a\x00\x00\x01";
    assert_eq!(decode(tagged), Ok(Internal::Struct { value: address }));
    assert_eq!(encode(&Internal::Struct { value: address }).unwrap(), tagged);
    let flat = b"\x82\xa3own\x01\xa5value\x81\xa2V4\x92\x94\x0a\x00\x00\x01\x50";
    assert_eq!(decode(flat), Ok(Flat { own: 1, inner: Field { value: SocketAddr::new(address, 80) } }));
    assert_eq!(decode(b"\xc0"), Ok(None::<Option<u8>>));

    let noted =
        b"\x92\xc0\x94\x07\x00\x00\x00\x92\x92\x01\xa4Some\x92\x02\x81\xa8Readable\xc4\x05\xa47 ct\xc1N1";
    assert_eq!(encode(&(Some(()), Cents(7))).unwrap(), noted);
    assert_eq!(decode(noted), Ok(Untagged::Value((Some(()), Cents(7)))));
    let largest = [b"\xc4\x10".as_slice(), &[0xff; 16], b"\x91\x92\x00\xa4U128\xc1N1"].concat();
    assert_eq!(encode(&u128::MAX).unwrap(), largest);
    reads_back(bytes::Bytes::from_static(b"ends like notes \xc1N1"));
}

#[test]
fn errors_that_serde_hides_lose_no_address() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Optional<T> {
        #[serde(flatten)]
        inner: Option<Field<T>>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Host {
        Ip(IpAddr),
        Socket(SocketAddr),
        Name(String),
        Other(Value),
    }
    let (v4, address) = (Ipv4Addr::LOCALHOST, IpAddr::from(Ipv6Addr::LOCALHOST));
    reads_back(Optional { inner: Some(Field { value: (address, v4) }) });
    let bare = Optional { inner: Some(Field { value: v4 }) };
    assert_eq!(decode(&encode(&bare).unwrap()), Ok(bare));
    let other = Host::Other(json!([1, 2, 3, 4]));
    reads_back([Host::Ip(address), Host::Socket((v4, 80).into()), Host::Name("V4".to_owned()), other]);
}

#[test]
fn only_the_variant_that_fits_decides_a_form() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Address { value: Ipv4Addr, port: u16 },
        Numbers { value: Vec<u8>, next: Vec<Ipv4Addr> },
        Integer(i64),
        Float(f64),
    }
    let numbers = |next| Either::Numbers { value: vec![1, 2, 3, 4], next };
    reads_back(numbers(Vec::new()));
    reads_back([numbers(vec![Ipv4Addr::LOCALHOST]), Either::Float(2.0), Either::Integer(2)]);
    reads_back([Either::Address { value: Ipv4Addr::LOCALHOST, port: 1 }, numbers(Vec::new())]);
}

#[test]
fn a_flattened_map_can_have_addresses_and_numbers_as_keys() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Counts<K: Ord> {
        total: u8,
        #[serde(flatten)]
        by_key: BTreeMap<K, u8>,
    }
    reads_back(Counts { total: 1, by_key: BTreeMap::from([(IpAddr::from([1, 2, 3, 4]), 1)]) });
    reads_back(Counts { total: 1, by_key: BTreeMap::from([(Ipv4Addr::LOCALHOST, 1)]) });
    reads_back(Counts { total: 1, by_key: BTreeMap::from([(-1, 1), (300, 2)]) });
}

#[test]
fn long_lists_of_addresses_take_few_passes() {
    let pair = |number: u32| (Ipv4Addr::from(number), number.to_be_bytes());
    // One pass per address would exceed the bound on the work.
    let value = Internal::Struct { value: Vec::from_iter((0..3_000).map(pair)) };
    assert!(decode(&earlier(&value)) == Ok(value));
}

#[test]
fn a_whole_float_is_an_integer_only_for_an_import() {
    type Item = (i64, f64, Internal<(u8, f64)>, i128);
    let item = |one: Value| earlier(&json!([one, 2.0, {"type": "Struct", "value": [one, 4.0]}, one]));
    let mut declared = Declared::default();
    declared.add::<Item>("*");
    assert!(decode::<i64>(&earlier(&5.0)).is_err(), "a handler may fall back to an older type");
    assert!(decode::<Internal<u8>>(&earlier(&Internal::Struct { value: 5.0 })).is_err());
    assert_eq!(declared.with_integers("e", &item(json!(5.0))), Some(item(json!(5))));
    assert_eq!(declared.check("e", &item(json!(5))), ItemCheck::Readable { ignored: Vec::new() });
    for wrong in [5.5, 300.0] {
        assert_eq!(declared.with_integers("e", &item(json!(wrong))), None);
    }
    let error = declared.error("e", &item(json!(5.5))).unwrap();
    assert!(error.contains("field '0': invalid type: floating point `5.5`"), "{error}");
    let rounded = earlier(&1.152_921_504_606_847e18);
    assert_eq!(crate::item::with_integers::<i64>(&rounded), None, "the digits are not those of the float");
}

#[test]
fn a_long_list_of_two_kinds_of_addresses_reads_back() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Host {
        Old { address: Ipv4Addr },
        New { address: std::net::Ipv6Addr },
    }
    let pair = |at: u32| [Host::Old { address: at.into() }, Host::New { address: u128::from(at).into() }];
    let hosts: Vec<_> = (0..2_000).flat_map(pair).collect();
    assert!(decode::<Vec<Host>>(&earlier(&hosts)) == Ok(hosts));
}

#[test]
fn a_very_deep_item_of_another_type_is_an_error() {
    let deep = [[0x91; 1_000].as_slice(), &[0xc0]].concat();
    assert!(decode::<u8>(&deep).is_err());
    assert_eq!(crate::item::check_syntax(&deep), Ok(()));
}

#[tokio::test]
async fn what_cannot_be_read_back_is_refused_where_the_type_is_known() -> Result<(), AgentError> {
    let (wide, address) =
        (Internal::Struct { value: 1_i128 }, Internal::Struct { value: Ipv4Addr::LOCALHOST });
    let deep = (0..1_024).fold(json!(0), |inner, _| Value::Array(vec![inner]));
    let refusal = std::thread::Builder::new().stack_size(16 << 20).spawn(move || encode(&deep).unwrap_err());
    assert!(refusal.unwrap().join().unwrap().to_string().contains("levels of nesting"));

    let mut ctx: Context = Stored::default().turn();
    ctx.declared.add::<Internal<i128>>("wide");
    let error = ctx.entity("wide").set_value(&wide).await.unwrap_err();
    assert!(error.reason == "ITEM_UNWRITABLE" && error.message.contains("`flatten`"), "{error}");
    ctx.entity("address").push(&address).await?;
    assert_eq!(ctx.entity("address").value().await?, Some(address));
    Ok(())
}

#[tokio::test]
async fn an_action_returns_its_value_or_fails_the_turn() {
    struct Actions;

    #[async_trait::async_trait]
    impl Handlers for Actions {
        async fn handle(&self, ctx: &mut Context, _: &str, _: bytes::Bytes) -> Result<Reply, TurnFailure> {
            let value = Internal::Struct { value: (IpAddr::from([1, 2, 3, 4]), Cents(7), Some(None::<u8>)) };
            assert_eq!(ctx.run_action(Action::new("a", |_| async { Ok(value.clone()) })).await, Ok(value));
            // A handler that took this for a failed action would repeat the action.
            let _ =
                ctx.run_action(Action::new("b", |_| async { Ok(Internal::Struct { value: 1_u128 }) })).await;
            Ok(native::encode(Ok(String::new())))
        }
    }
    let call = Call::<String>::new("t.T", "a", "Do", &String::new());
    let error = grid_of(Actions, false).call(call).await.unwrap_err().to_string();
    assert!(error.contains("the action 'b' has run") && error.contains("u128"), "{error}");
}
