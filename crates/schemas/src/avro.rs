//! Decodes Avro with its writer's schema.

use crate::{Content, Value};
use apache_avro::{
    AvroResult, BigDecimal, Schema,
    reader::datum::GenericDatumReader,
    schema::{NamesRef, ResolvedSchema},
    types::Value as Avro,
    util::{max_allocation_bytes, max_decode_recursion_depth},
    validator::{
        self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
        SchemaNamespaceValidator,
    },
};
use data_encoding::BASE64;
use jiff::{SignedDuration, civil};

/// Limits for one record. A few bytes can stand for any number of nulls.
const DECODED_BYTES_MAX: usize = 32 * 1024 * 1024;
const DEPTH_MAX: usize = 48;
/// A longer decimal is refused, because printing it takes quadratic time.
const DECIMAL_DIGITS_MAX: u64 = 1_000;

pub(crate) struct AvroSchema {
    root: Schema,
    /// The schemas that `root` refers to, each after those that it refers to itself.
    references: Vec<Schema>,
}

impl AvroSchema {
    pub(crate) fn parse<'a>(text: &str, references: impl Iterator<Item = &'a str>) -> Result<Self, String> {
        max_allocation_bytes(DECODED_BYTES_MAX);
        max_decode_recursion_depth(DEPTH_MAX);
        AnyName::install();
        let references = references.map(without_defaults).collect::<Result<Vec<_>, _>>()?;
        let (root, references) = Schema::parse_str_with_list(&without_defaults(text)?, references)
            .map_err(|error| error.to_string())?;
        Ok(Self { root, references })
    }

    pub(crate) fn decode(&self, mut payload: &[u8]) -> Result<Content<'static>, String> {
        // Confluent's serializers write plain bytes without their length.
        if matches!(self.root, Schema::Bytes) {
            return Ok(Content::Avro(None, Value::Text(BASE64.encode(payload))));
        }
        let text = |error: apache_avro::Error| error.to_string();
        let resolved =
            ResolvedSchema::new_with_schemata(self.references.iter().chain([&self.root]).collect())
                .map_err(text)?;
        let names = resolved.get_names().clone();
        let reader = GenericDatumReader::builder(&self.root)
            .resolved_writer_schemata(resolved)
            .build()
            .map_err(text)?;
        let value = reader.read_value(&mut payload).map_err(text)?;
        if !payload.is_empty() {
            return Err(format!("{} bytes follow the value", payload.len()));
        }
        let schema = match (&self.root, &value) {
            (Schema::Union(union), Avro::Union(index, _)) => union.variants().get(*index as usize),
            (root, _) => Some(root),
        };
        let name = schema.and_then(Schema::name).map(|name| name.fullname(None));
        Ok(Content::Avro(name, convert(value, &self.root, &names)?))
    }
}

/// Registries accept defaults that don't fit their fields, and decoding with the writer's schema needs none.
fn without_defaults(schema: &str) -> Result<String, String> {
    fn strip(json: &mut serde_json::Value) {
        if let Some(members) = json.as_object_mut() {
            members.remove("default");
            members.values_mut().for_each(strip);
        } else if let Some(items) = json.as_array_mut() {
            items.iter_mut().for_each(strip);
        }
    }
    let mut json = serde_json::from_str(schema).map_err(|error| error.to_string())?;
    strip(&mut json);
    Ok(json.to_string())
}

/// Registries accept names that Avro's specification forbids, such as a namespace with a hyphen.
struct AnyName;

impl AnyName {
    /// Only the first call has an effect.
    fn install() {
        _ = validator::set_schema_name_validator(Box::new(Self));
        _ = validator::set_schema_namespace_validator(Box::new(Self));
        _ = validator::set_record_field_name_validator(Box::new(Self));
        _ = validator::set_enum_symbol_name_validator(Box::new(Self));
    }
}

impl SchemaNameValidator for AnyName {
    /// Returns where the name begins, after its namespace.
    fn validate(&self, full_name: &str) -> AvroResult<usize> {
        Ok(full_name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// Follows the schema beside the value, because only the schema has the scale of a decimal.
fn convert(value: Avro, schema: &Schema, names: &NamesRef<'_>) -> Result<Value, String> {
    let schema =
        if let Schema::Ref { name } = schema { names.get(name).copied().unwrap_or(schema) } else { schema };
    let entry = |(name, value), schema| Ok((name, convert(value, schema, names)?));
    match (value, schema) {
        (Avro::Union(index, value), Schema::Union(union)) => {
            convert(*value, union.variants().get(index as usize).ok_or("a union has no such branch")?, names)
        }
        (Avro::Array(items), Schema::Array(array)) => items
            .into_iter()
            .map(|item| convert(item, &array.items, names))
            .collect::<Result<_, _>>()
            .map(Value::List),
        (Avro::Record(fields), Schema::Record(record)) => {
            let fields = fields.into_iter().zip(&record.fields).map(|(one, field)| entry(one, &field.schema));
            fields.collect::<Result<_, String>>().map(Value::Record)
        }
        (Avro::Map(entries), Schema::Map(map)) => {
            let sorted = std::collections::BTreeMap::from_iter(entries);
            sorted
                .into_iter()
                .map(|one| entry(one, &map.types))
                .collect::<Result<_, String>>()
                .map(Value::Map)
        }
        (Avro::Decimal(unscaled), Schema::Decimal(decimal)) => {
            convert_decimal(&BigDecimal::new(unscaled.into(), decimal.scale.try_into().unwrap_or(i64::MAX)))
        }
        (scalar, _) => convert_scalar(scalar),
    }
}

fn convert_scalar(value: Avro) -> Result<Value, String> {
    let time = |since_epoch| after_epoch(since_epoch).map(|time| Value::Time(format!("{time}Z")));
    let time_of_day =
        |since_midnight| after_epoch(since_midnight).map(|time| Value::Text(time.time().to_string()));
    Ok(match value {
        Avro::Null => Value::Null,
        Avro::Boolean(value) => Value::Bool(value),
        Avro::Int(number) => Value::Integer(number.into()),
        Avro::Long(number) => Value::Integer(number),
        // By the shortest digits. A cast would turn 0.1 into 0.10000000149011612.
        Avro::Float(float) => Value::Float(float.to_string().parse().unwrap_or(float.into())),
        Avro::Double(float) => Value::Float(float),
        Avro::Bytes(bytes) | Avro::Fixed(_, bytes) => Value::Text(BASE64.encode(&bytes)),
        Avro::Duration(duration) => Value::Text(BASE64.encode(&<[u8; 12]>::from(duration))),
        Avro::String(text) | Avro::Enum(_, text) => Value::Text(text),
        Avro::Uuid(uuid) => Value::Text(uuid.to_string()),
        Avro::BigDecimal(decimal) => convert_decimal(&decimal)?,
        Avro::Date(days) => {
            Value::Text(after_epoch(SignedDuration::from_hours(24 * i64::from(days)))?.date().to_string())
        }
        Avro::TimeMillis(ms) => time_of_day(SignedDuration::from_millis(ms.into()))?,
        Avro::TimeMicros(micros) => time_of_day(SignedDuration::from_micros(micros))?,
        Avro::TimestampMillis(ms) | Avro::LocalTimestampMillis(ms) => time(SignedDuration::from_millis(ms))?,
        Avro::TimestampMicros(micros) | Avro::LocalTimestampMicros(micros) => {
            time(SignedDuration::from_micros(micros))?
        }
        Avro::TimestampNanos(nanos) | Avro::LocalTimestampNanos(nanos) => {
            time(SignedDuration::from_nanos(nanos))?
        }
        Avro::Union(..) | Avro::Array(_) | Avro::Map(_) | Avro::Record(_) | Avro::Decimal(_) => {
            return Err("a part does not fit its schema".to_owned());
        }
    })
}

fn convert_decimal(decimal: &BigDecimal) -> Result<Value, String> {
    let (unscaled, scale) = decimal.as_bigint_and_scale();
    if unscaled.bits() / 3 > DECIMAL_DIGITS_MAX || scale.unsigned_abs() > DECIMAL_DIGITS_MAX {
        return Err(format!("a decimal has more than {DECIMAL_DIGITS_MAX} digits"));
    }
    Ok(Value::Decimal(decimal.to_plain_string()))
}

/// Uses civil times, because a `jiff::Timestamp` ends before 9999-12-31.
fn after_epoch(duration: SignedDuration) -> Result<civil::DateTime, String> {
    let time = civil::date(1970, 1, 1).at(0, 0, 0, 0).checked_add(duration);
    time.map_err(|_| "a time is outside of the years -9999 to 9999".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(schema: &str, references: &[&str], payload: &[u8]) -> Result<String, String> {
        let content = AvroSchema::parse(schema, references.iter().copied())?.decode(payload)?;
        Ok(String::from_utf8(content.to_json()?.to_vec()).unwrap())
    }

    #[test]
    fn logical_types_keep_their_meaning_also_behind_references() {
        let money = r#"{"type":"record","name":"Money","namespace":"shop","fields":[
            {"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#;
        let sale = r#"{"type":"record","name":"Sale","namespace":"shop","fields":[
            {"name":"price","type":["null","Money"]},
            {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
            {"name":"day","type":{"type":"int","logicalType":"date"}},
            {"name":"ratio","type":"float"}]}"#;
        assert_eq!(
            json(sale, &[money], b"\x02\x04\xfb\x1e\x02\x02\xcd\xcc\xcc\x3d").unwrap(),
            r#"{"price":{"amount":-12.50},"at":"1970-01-01T00:00:00.001Z","day":"1970-01-02","ratio":0.1}"#
        );
    }

    #[test]
    fn names_and_defaults_need_not_follow_the_specification() {
        let change = r#"{"type":"record","name":"Change","namespace":"db-1.sales","fields":[
            {"name":"old#","type":{"type":"record","name":"Row","fields":[{"name":"id","type":"int","default":null}]}},
            {"name":"default","type":"db-1.sales.Row"}]}"#;
        assert_eq!(json(change, &[], &[2, 4]).unwrap(), r#"{"old#":{"id":1},"default":{"id":2}}"#);
        for name in ["", ".", "a.", ".a", "é.é"] {
            let odd = format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#);
            assert!(json(&odd, &[], &[]).is_ok_and(|json| json == "{}"), "{name}");
        }
    }

    #[test]
    fn a_record_cannot_exhaust_the_stack_or_the_memory() {
        let list = r#"{"type":"record","name":"List","fields":[{"name":"next","type":["null","List"]}]}"#;
        assert_eq!(json(list, &[], &[2, 0]).unwrap(), r#"{"next":{"next":null}}"#);
        assert!(json(list, &[], &[2; 100_000]).is_err());
        assert!(
            json(r#"{"type":"record","name":"A","fields":[{"name":"a","type":"A"}]}"#, &[], &[]).is_err()
        );
        assert!(json(r#"{"type":"array","items":"null"}"#, &[], b"\xfe\xff\xff\xff\x07\x00").is_err());
        assert!(json(r#""long""#, &[], &[2, 2]).unwrap_err().contains("1 bytes follow"));
    }
}
