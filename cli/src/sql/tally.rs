//! Counts the kinds of all values of a column, and of their parts.

use super::{
    datum::{Datum, without_final_zeros},
    json,
    shape::Shape,
    syntax::Names,
};

/// An object with more names is a map. A column with more scalar parts is JSON. DuckDB needs memory for each part.
pub const FIELDS_MAX: usize = 256;
/// A number with more digits after the point is probably a float. As decimals, their products would overflow.
const SCALE_MAX: usize = 9;
/// A larger integer does not fit into a decimal with that many digits after the point.
const DECIMAL_MAX: u128 = 10_u128.pow(28);

#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub bools: u64,
    pub numbers: Numbers,
    /// The texts that spell a number. They count among `texts` too.
    pub spelled_numbers: Numbers,
    pub texts: u64,
    /// Text, or a kind of time.
    pub text_shape: Shape,
    pub lists: u64,
    pub items: Option<Box<Tally>>,
    pub objects: u64,
    /// The first [`FIELDS_MAX`] fields of the objects, and those that the query names.
    pub fields: Vec<(String, Tally)>,
    /// The values of all other fields, and of maps.
    pub others: Option<Box<Tally>>,
}

#[derive(Clone, Debug, Default)]
pub struct Numbers {
    pub count: u64,
    /// The shape of those without a point, and of the others.
    integers: Shape,
    fractions: Shape,
    /// One is a float, or has other digits than zeros after its point.
    has_fraction: bool,
    is_huge: bool,
}

impl Numbers {
    /// A `3.0` among integers is one of them, so that a single record does not change how all are printed.
    pub fn shape(&self) -> Shape {
        let mut shape = self.integers.clone();
        if self.has_fraction || shape == Shape::Unknown {
            shape.widen(if self.is_huge { Shape::Float } else { self.fractions.clone() });
        }
        shape
    }

    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.integers.widen(other.integers.clone());
        self.fractions.widen(other.fractions.clone());
        self.has_fraction |= other.has_fraction;
        self.is_huge |= other.is_huge;
    }

    fn add(&mut self, number: &Datum) {
        self.count += 1;
        match number {
            Datum::Integer(number) => {
                self.integers.widen(if i64::try_from(*number).is_ok() {
                    Shape::Integer
                } else {
                    Shape::Wide
                });
                self.is_huge |= number.unsigned_abs() >= DECIMAL_MAX;
            }
            Datum::Decimal(digits) => {
                let scale = digits.split_once('.').map_or(0, |(_, rest)| rest.len());
                self.fractions.widen(if scale > SCALE_MAX { Shape::Float } else { Shape::Decimal(scale) });
                self.has_fraction |= without_final_zeros(digits).parse::<i64>().is_err();
            }
            _ => (self.fractions, self.has_fraction) = (Shape::Float, true),
        }
    }
}

impl Tally {
    pub fn add(&mut self, datum: &Datum, names: &Names) {
        match datum {
            Datum::Null => {}
            Datum::Bool(_) => self.bools += 1,
            Datum::Integer(_) | Datum::Decimal(_) | Datum::Float(_) => self.numbers.add(datum),
            Datum::Text(text) => {
                json::number(text).inspect(|number| self.spelled_numbers.add(number));
                self.add_text(Shape::Text);
            }
            Datum::Time(_) => self.add_text(Shape::Time),
            Datum::ZonedTime(_) => self.add_text(Shape::ZonedTime),
            Datum::List(items) => {
                self.lists += 1;
                let tally = self.items.get_or_insert_default();
                items.iter().for_each(|item| tally.add(item, names));
            }
            Datum::Object(entries) => self.add_object(entries, names),
            Datum::Map(entries) => {
                self.objects += 1;
                let tally = self.others.get_or_insert_default();
                entries.iter().for_each(|(_, value)| tally.add(value, names));
            }
            Datum::Item(item) => self.add(&Datum::of_item(item), names),
            Datum::Packed(packed) => self.add(&Datum::of_packed(packed), names),
        }
    }

    pub fn add_object(&mut self, entries: &[(String, Datum)], names: &Names) {
        self.objects += 1;
        entries.iter().for_each(|(name, value)| self.field(name, names).add(value, names));
    }

    pub fn merge(&mut self, other: &Self, names: &Names) {
        self.bools += other.bools;
        self.numbers.merge(&other.numbers);
        self.spelled_numbers.merge(&other.spelled_numbers);
        self.texts += other.texts;
        self.text_shape.widen(other.text_shape.clone());
        (self.lists, self.objects) = (self.lists + other.lists, self.objects + other.objects);
        for (own, part) in [(&mut self.items, &other.items), (&mut self.others, &other.others)] {
            part.iter().for_each(|part| own.get_or_insert_default().merge(part, names));
        }
        other.fields.iter().for_each(|(name, part)| self.field(name, names).merge(part, names));
    }

    /// Forgets the values of all columns, before they are counted again. The columns stay, because a query may need them.
    pub fn forget_values(&mut self) {
        let fields = self.fields.drain(..).map(|(name, _)| (name, Self::default())).collect();
        *self = Self { fields, ..Self::default() };
    }

    fn add_text(&mut self, shape: Shape) {
        self.texts += 1;
        self.text_shape.widen(shape);
    }

    fn field(&mut self, name: &str, names: &Names) -> &mut Self {
        let index = self.fields.iter().position(|(known, _)| known == name).unwrap_or(self.fields.len());
        if index == self.fields.len() {
            let is_full = index >= FIELDS_MAX;
            if is_full && self.others.is_none() {
                self.others = Some(Box::default());
            }
            if is_full && !names.has(name) {
                return self.others.get_or_insert_default();
            }
            self.fields.push((name.to_owned(), Self::default()));
        }
        &mut self.fields[index].1
    }
}
