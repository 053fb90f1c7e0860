//! Reads purchases from CSV with the columns `ID,Date,Amount`. Each row is a purchase. The rows of one
//! customer are in order.
//!
//! The whole file is read and checked before anything is sent. Errors contain the lines of invalid rows.

use super::{
    cells::{self, excerpt},
    money::Cents,
    sheet::{Cells, Sheet, Unreadable},
};
use crate::failure::{Usage, usage};
use afdg_types::AgentRef;
use jiff::civil::Date;
use std::{collections::HashMap, io::Read};

/// The agent type that records purchases.
pub const CUSTOMER: &str = "shop.v1.Customer";
/// The columns that are read.
pub const COLUMNS: [&str; 3] = ["ID", "Date", "Amount"];
/// Maximum number of rows, which are all held in memory.
pub const ROWS_MAX: u32 = 20_000_000;
/// Maximum number of invalid rows that are described.
const TOLD_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purchase {
    /// Row number, starting at 1 after the header.
    pub row: u32,
    pub date: Date,
    pub amount: Cents,
}

/// Formats a date, or `none`.
pub fn shown(date: Option<Date>) -> String {
    date.map_or("none".to_owned(), |date| date.to_string())
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Customer {
    pub id: String,
    /// In the order of the rows. Never empty.
    pub purchases: Vec<Purchase>,
    pub total: Cents,
}

/// All purchases by customer. The customers are in the order of their first rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purchases {
    pub customers: Vec<Customer>,
    pub rows: u32,
    pub total: Cents,
}

/// Reads purchases from CSV. Errors refer to the input as `name`.
pub fn read(name: &str, from: impl Read) -> anyhow::Result<Purchases> {
    let unreadable = |Unreadable { line, why }| Usage(format!("{name}:{line}: {why}"));
    let mut table = Table::default();
    let mut problems = Problems { name, told: Vec::new(), count: 0 };
    if let Some(mut sheet) = Sheet::open(from).map_err(unreadable)? {
        for (line, _) in sheet.titles.iter().filter(|(_, cells)| row(cells).is_ok()) {
            problems.add(*line, "a purchase stands above the header".to_owned());
        }
        while let Some(next) = sheet.next_row().map_err(unreadable)? {
            if u64::from(table.purchases.rows) + problems.count >= u64::from(ROWS_MAX) {
                return usage(format!("{name}: the file has more than {ROWS_MAX} rows"));
            }
            if let Err(why) = next.cells.and_then(|cells| table.add(row(&cells)?)) {
                problems.add(next.line, why);
            }
        }
    }
    problems.finish()?;
    if table.purchases.rows == 0 {
        return usage(format!(
            "{name}: no purchases; expected the header {} and at least one row",
            COLUMNS.join(",")
        ));
    }
    Ok(table.purchases)
}

struct Row<'a> {
    id: &'a str,
    date: Date,
    amount: Cents,
}

fn row([id, date, amount]: &Cells) -> Result<Row<'_>, String> {
    if cells::is_total(id) {
        return Err(format!(
            "the ID '{}' looks like a total, which would count twice; remove the row",
            excerpt(id)
        ));
    }
    AgentRef::new(CUSTOMER, id)
        .map_err(|error| format!("the ID '{}' is not a valid key: {error}", excerpt(id)))?;
    let day = cells::date(date).map_err(|why| format!("the Date '{}' {why}", excerpt(date)))?;
    let cents = cells::amount(amount).map_err(|why| format!("the Amount '{}' {why}", excerpt(amount)))?;
    Ok(Row { id, date: day, amount: cents })
}

#[derive(Default)]
struct Table {
    places: HashMap<String, usize>,
    purchases: Purchases,
}

impl Table {
    fn add(&mut self, row: Row<'_>) -> Result<(), String> {
        let too_much = || "the sum of all amounts is larger than 2^63 - 1 cents".to_owned();
        // If the sum of all amounts fits, so does that of each customer.
        self.purchases.total = self.purchases.total.plus(row.amount).ok_or_else(too_much)?;
        self.purchases.rows += 1;
        let customers = &mut self.purchases.customers;
        let place = match self.places.get(row.id) {
            Some(place) => *place,
            None => {
                self.places.insert(row.id.to_owned(), customers.len());
                customers.push(Customer {
                    id: row.id.to_owned(),
                    purchases: Vec::new(),
                    total: Cents::default(),
                });
                customers.len() - 1
            }
        };
        let customer = &mut customers[place];
        customer.total = customer.total.plus(row.amount).ok_or_else(too_much)?;
        let number = self.purchases.rows;
        customer.purchases.push(Purchase { row: number, date: row.date, amount: row.amount });
        Ok(())
    }
}

struct Problems<'a> {
    name: &'a str,
    told: Vec<String>,
    count: u64,
}

impl Problems<'_> {
    fn add(&mut self, line: u64, why: String) {
        self.count += 1;
        if self.told.len() < TOLD_MAX {
            self.told.push(format!("{}:{line}: {why}", self.name));
        }
    }

    fn finish(self) -> anyhow::Result<()> {
        if self.count == 0 {
            return Ok(());
        }
        let more = match self.count - self.told.len() as u64 {
            0 => String::new(),
            more => format!("\nand {more} more"),
        };
        let rows = if self.count == 1 { "1 row is".to_owned() } else { format!("{} rows are", self.count) };
        usage(format!("{rows} invalid; nothing was sent\n{}{more}", self.told.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &[u8]) -> String {
        read("p.csv", text).unwrap_err().to_string()
    }

    #[test]
    fn rows_are_gathered_by_customer_in_order() {
        let read =
            read("p.csv", &b"ID,Date,Amount\r\n7,20170101,12\n8,20170102,0\n7,20161231,0.5\n"[..]).unwrap();
        assert_eq!((read.rows, read.total), (3, Cents(1_250)));
        let ids: Vec<_> = read.customers.iter().map(|customer| customer.id.as_str()).collect();
        assert_eq!(ids, ["7", "8"]);
        let rows: Vec<_> = read.customers[0].purchases.iter().map(|one| (one.row, one.date)).collect();
        assert_eq!(rows, [(1, Date::constant(2017, 1, 1)), (3, Date::constant(2016, 12, 31))]);
        assert_eq!(read.customers[0].total, Cents(1_250));
    }

    #[test]
    fn a_spreadsheets_export_gives_the_same_purchases() {
        let clean = read("p.csv", &b"ID,Date,Amount\n1,20170101,11.77\n2,20170102,5\n"[..]).unwrap();
        let tabs = "\u{FEFF}ID\tDate\tAmount\r\n1\t20170101\t11,77\r\n2\t20170102\t5\r\n";
        for text in [
            &b"id,date,amount\n1,20170101,11.77\n2,20170102,5"[..],
            b"id;date;amount\r1;20170101;11,77\r2;20170102;5\r",
            b"ID,Date,Amount,\n1,20170101,11.77,\n,,\n\n2,20170102,5\n , ,\n",
            b"sep=:\nID:Date:Amount\n1:20170101:11.77\n2:20170102:5\n",
            b"Sales; 2017,,\n,,\n\"ID\", \"Date\", Amount (EUR)\n1, \"2017-01-01\", 11.77\n 2 ,20170102,5.00\n",
            b"Amount,Note,Date,ID\n\"11,77\",\"a,\n\nb\",20170101,1\n5,Zo\xEB,2.1.2017,2\n",
            b"ID,Date,Amount\n1,20170101,11.77\n\xEF\xBB\xBFsep=,\nDate,ID,Amount\n20170102,2,5\n",
            &Vec::from_iter(tabs.encode_utf16().flat_map(u16::to_le_bytes)),
        ] {
            assert_eq!(read("p.csv", text).unwrap(), clean, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn no_purchase_is_skipped_or_guessed() {
        for (text, why) in [
            (
                &b"1,20170101,1\nID,Date,Amount\n2,20170101,1\n"[..],
                "p.csv:1: a purchase stands above the header",
            ),
            (
                b"ID,Date,Amount,Note\n1,20170101,1,\"a\n2,20170101,1,b\n",
                "p.csv:2: a quote in this row is not closed",
            ),
            (b"ID,Date,Amount,amount\n", "p.csv:1: the header has more than one column Amount"),
            (
                b"Sales\nID;Date;Sum\n",
                "p.csv:2: expected the header ID,Date,Amount in any order, but 'ID;Date;Sum' lacks Amount",
            ),
            (b"PK\x03\x04\x14\0", "p.csv:1: the line is not UTF-8 text"),
            (b"I\0D\0,\0D\0a\0t\0e\0", "p.csv:1: the line is not UTF-8 text"),
            (b"\xEF\xBB\xBFID,Date,Amount\nZo\xEB,20170101,1\n", "p.csv:2: the ID is not UTF-8"),
            (b"Sales\r\n\r\nID,Date,Amount,Note\r\n\r\n1,20170101,x,\"a\r\nb\"\r\n", "p.csv:5: the Amount"),
            (b"ID,Date,Amount\r1,20170101,1\r1,20170101,x", "p.csv:3: the Amount"),
        ] {
            assert!(refusal(text).contains(why), "{}", refusal(text));
        }
    }

    #[test]
    fn every_bad_row_is_told_with_its_line() {
        for (row, why) in [
            ("1,20170101", "p.csv:3: expected 3 columns, got 2"),
            ("1,20170101,1,1", "p.csv:3: expected 3 columns, got 4"),
            ("1,20170229,1", "p.csv:3: the Date '20170229' is not a date"),
            ("1,01/02/2017,1", "p.csv:3: the Date '01/02/2017' can start with the day or the month"),
            ("Note,,1", "p.csv:3: the Date '' is empty"),
            ("Total,20170101,1", "p.csv:3: the ID 'Total' looks like a total"),
            ("GRAND TOTAL:,20170101,1", "looks like a total"),
            ("7 Ergebnis,20170101,1", "looks like a total"),
            ("合計,20170101,1", "looks like a total"),
            ("1,20170101,\"1,234\"", "p.csv:3: the Amount '1,234' has more than two decimals, or separates"),
            ("\n\n1,20170101,11,77", "p.csv:5: expected 3 columns, got 4; a value with the separator"),
            ("1,20171301,1", "is not a date"),
            ("1,00000101,1", "is not a date"),
            (",20170101,1", "p.csv:3: the ID '' is not a valid key"),
            ("a\tb,20170101,1", "p.csv:3: the ID 'a\\tb' is not a valid key"),
            ("1,20170101,-1", "p.csv:3: the Amount '-1' is negative"),
            ("1,20170101,1.234", "has more than two decimals"),
            ("1,20170101,x", "is not an amount"),
            ("1,20170101,99999999999999999999", "is larger than"),
            ("1,20170101,92233720368547758.07", "the sum of all amounts is larger"),
        ] {
            let text = format!("ID,Date,Amount\n1,20170101,1\n{row}\n2,20170101,1\n");
            let refusal = refusal(text.as_bytes());
            assert!(refusal.contains("1 row is invalid; nothing was sent"), "{row}: {refusal}");
            assert!(refusal.contains(why), "{row}: {refusal}");
        }
        assert!(refusal(b"ID,Date,Amount\n\xff,20170101,1\n").contains("p.csv:2: the ID is not UTF-8"));
    }

    #[test]
    fn many_bad_rows_are_counted_and_the_first_told() {
        let text = format!("ID,Date,Amount\n{}", "1,20170101,x\n".repeat(25));
        let refusal = refusal(text.as_bytes());
        assert!(refusal.starts_with("25 rows are invalid") && refusal.ends_with("and 15 more"), "{refusal}");
    }

    #[test]
    fn a_file_without_header_or_rows_is_refused() {
        assert!(refusal(b"1,20170101,1\n").contains("expected the header ID,Date,Amount"));
        assert!(refusal(b"").contains("no purchases"));
        assert!(refusal(b"ID,Date,Amount\n").contains("no purchases"));
        assert!(refusal(b"ID,Date,Amount (cents)\n1,20170101,1177\n").contains("Amount"));
    }

    #[test]
    fn an_endless_row_is_refused() {
        for start in ["", "ID,Date,Amount\n", "ID,Date,Amount\n\""] {
            let error = read("p.csv", start.as_bytes().chain(std::io::repeat(b','))).unwrap_err();
            assert!(error.to_string().contains("more than 65536 bytes"), "{error}");
        }
    }

    #[test]
    fn the_figures_of_the_shops_own_file_come_out_exactly() {
        let Some(file) = std::env::var_os("AFDG_CDNOW").filter(|file| !file.is_empty()) else {
            // Unlike `eprintln!`, this is not captured by the test harness.
            let notice = "SKIPPED: the figures of CDNOW, because AFDG_CDNOW is not set\n";
            std::io::Write::write_all(&mut std::io::stderr(), notice.as_bytes()).unwrap();
            return;
        };
        let all = read("cdnow.csv", std::fs::File::open(file).expect("AFDG_CDNOW names a file")).unwrap();
        assert_eq!((all.rows, all.customers.len(), all.total), (69_659, 23_544, Cents(250_031_563)));
        let purchases = || all.customers.iter().flat_map(|customer| &customer.purchases);
        assert_eq!(purchases().filter(|one| one.amount == Cents(0)).count(), 80);
        let dates = || purchases().map(|one| one.date);
        assert_eq!([dates().min(), dates().max()].map(shown), ["2017-01-01", "2018-06-30"]);
        let customer = |id: &str| {
            let found = all.customers.iter().find(|customer| customer.id == id).unwrap();
            (found.purchases.len(), found.total.0)
        };
        assert_eq!([customer("7592"), customer("14048")], [(201, 1_399_093), (217, 897_633)]);
    }
}
