//! Statements over topics in memory.

mod binding;
mod costs;
mod decimals;
mod differential;
mod types;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use vltava_filter::{Counts, Filter, RecordParts};
use vltava_model::batch::{NO_TIMESTAMP, RecordHeader};
use vltava_proto::v1::SearchOutput;

use crate::*;

const DAY_MS: i64 = 86_400_000;
/// 2026-12-01.
const FIRST_MS: i64 = 1_796_083_200_000;

/// Searches as a broker does, and notes how many rows each search has returned.
#[derive(Default)]
struct Memory {
    topics: BTreeMap<String, Vec<Row>>,
    searches: Mutex<Vec<(String, usize)>>,
    accesses: Mutex<Vec<(RowOrder, SearchOutput)>>,
}

impl Topics for Memory {
    fn names(&self) -> Result<Vec<String>, BoxError> {
        Ok(self.topics.keys().cloned().collect())
    }

    fn offsets(&self, topic: &str) -> Result<Vec<Range<u64>>, BoxError> {
        Ok((0..3)
            .map(|index| 0..self.topics[topic].iter().filter(|row| row.partition == index).count() as u64)
            .collect())
    }

    fn search(&self, topic: &str, selection: Selection) -> Result<Chunks, BoxError> {
        let filter = Filter::new(&selection.filter)?;
        let is_hit = |row: &&Row| {
            let (key, value, headers) = (row.key.as_deref(), row.value.as_deref(), std::iter::empty());
            let types = row.value_types.as_deref().cloned().unwrap_or_default();
            let parts =
                RecordParts { timestamp_ms: row.timestamp_ms.unwrap_or(NO_TIMESTAMP), key, value, headers };
            selection.offsets[row.partition as usize].contains(&row.offset)
                && filter.matches_typed(&parts, &types, &mut Counts::default())
        };
        let mut rows: Vec<Row> = self.topics[topic].iter().filter(is_hit).cloned().collect();
        match selection.order {
            RowOrder::ByPartition => {}
            RowOrder::LowestOffsetFirst => rows.sort_by_key(|row| row.offset),
            RowOrder::HighestOffsetFirst => rows.sort_by_key(|row| std::cmp::Reverse(row.offset)),
            RowOrder::Sample(count) => {
                rows.reverse();
                rows.truncate(count as usize);
            }
        }
        for row in &mut rows {
            match selection.filter.output() {
                SearchOutput::Records => {}
                SearchOutput::WithoutValues => (row.value, row.value_types) = (None, None),
                SearchOutput::Nothing => *row = Row::default(),
            }
        }
        let is_sample = matches!(selection.order, RowOrder::Sample(_));
        self.searches.lock().unwrap().extend((!is_sample).then(|| (topic.to_owned(), rows.len())));
        self.accesses
            .lock()
            .unwrap()
            .extend((!is_sample).then(|| (selection.order, selection.filter.output())));
        Ok(Box::new(rows.chunks(7).map(|rows| Ok(rows.to_vec())).collect::<Vec<_>>().into_iter()))
    }
}

#[derive(Default)]
struct Lines(Vec<String>);

impl Output for Lines {
    fn columns(&mut self, _: &[&str]) {}

    fn row(&mut self, values: &[ResultValue<'_>]) -> Result<(), BoxError> {
        let text = |value: &Value<'_>| match value {
            Value::Null => "null".to_owned(),
            Value::Integer(number) => number.to_string(),
            Value::Real(number) => format!("{number:?}"),
            Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
            Value::Blob(bytes) => format!("{bytes:?}"),
        };
        let cells = values.iter().map(|value| match value {
            ResultValue::Sql(value) => text(value),
            ResultValue::Text(text) | ResultValue::Literal(text) => text.clone(),
        });
        self.0.push(cells.collect::<Vec<_>>().join("|"));
        Ok(())
    }
}

fn parse_time(text: &str) -> Result<i64, String> {
    let date = || text.parse::<chrono::NaiveDate>().ok()?.and_hms_opt(0, 0, 0);
    let time = chrono::NaiveDateTime::parse_from_str(text, "%F %T%.f").ok().or_else(date);
    time.map(|time| time.and_utc().timestamp_millis())
        .or(text.parse().ok())
        .ok_or(format!("`{text}` is not a valid time"))
}

/// Record `n` is in partition `n % 3`, and a day after the one before.
fn rows<'a>(records: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<Row> {
    let part = |text: &str| (!text.is_empty()).then(|| Bytes::from(text.to_owned()));
    let row = |(n, (key, value)): (u32, (&str, &str))| {
        let timestamp_ms = Some(FIRST_MS + i64::from(n) * DAY_MS);
        Row {
            partition: n % 3,
            offset: (n / 3).into(),
            timestamp_ms,
            key: part(key),
            value: part(value),
            ..Row::default()
        }
    };
    (0..).zip(records).map(row).collect()
}

struct Fixture(Engine, Arc<Memory>);

impl Fixture {
    fn new<const N: usize>(topics: [(&str, Vec<Row>); N]) -> Self {
        let memory = Arc::new(Memory {
            topics: topics.map(|(name, rows)| (name.to_owned(), rows)).into(),
            ..Memory::default()
        });
        Self(
            Engine {
                topics: memory.clone(),
                parse_time,
                kept_bytes_max: 1 << 20,
                has_typed_results: false,
                is_interrupted: Arc::default(),
            },
            memory,
        )
    }

    fn shop() -> Self {
        let orders: Vec<_> =
            (0..300).map(|n| (format!("o{n}"), format!(r#"{{"id":{n},"customer":{}}}"#, n % 10))).collect();
        let customers: Vec<_> = (0..8).map(|n| (n.to_string(), format!(r#"{{"name":"c{n}"}}"#))).collect();
        let rows = |records: &[(String, String)]| {
            rows(records.iter().map(|(key, value)| (key.as_str(), value.as_str())))
        };
        Self::new([("orders", rows(&orders)), ("customers", rows(&customers)), ("a.b", Vec::new())])
    }

    fn counted(&self, sql: &str) -> (String, Nulls) {
        let mut lines = Lines::default();
        let nulls = self.0.run(sql, &mut lines).unwrap_or_else(|error| panic!("{sql}: {error}")).nulls;
        (lines.0.join(" "), nulls)
    }

    fn run(&self, sql: &str) -> String {
        self.counted(sql).0
    }

    fn warnings(&self, sql: &str) -> String {
        self.0.run(sql, &mut Lines::default()).expect(sql).warnings.join("\n")
    }

    fn assert_exact(&self, sql: &str, expected: &str) {
        assert_eq!(self.run(sql), expected, "{sql}");
        assert_eq!(self.warnings(sql), "", "{sql}");
    }

    fn error(&self, sql: &str) -> String {
        self.0.run(sql, &mut Lines::default()).expect_err(sql).to_string()
    }

    /// The result, and the searches for it.
    fn traced(&self, sql: &str) -> String {
        self.1.searches.lock().unwrap().clear();
        let result = self.run(sql);
        let searches: Vec<_> =
            self.1.searches.lock().unwrap().iter().map(|(topic, rows)| format!("{topic} {rows}")).collect();
        format!("{result} by {}", searches.join(", "))
    }
}

#[test]
fn a_record_has_its_own_columns_and_its_fields() {
    let mut rows = rows([("k", r#"{"a":{"b":[1,2.5]},"Key":1,"t":true,"s":"x\ny"}"#)]);
    rows[0].headers = [("h", "1"), ("h", "2")]
        .map(|(key, value)| RecordHeader { key: key.into(), value: Some(value.into()) })
        .into();
    rows.push(Row {
        offset: 1,
        timestamp_ms: None,
        key: Some(vec![255].into()),
        value: None,
        headers: Vec::new(),
        ..Row::default()
    });
    let topics = Fixture::new([("t", rows)]);
    assert_eq!(topics.run("select * from t where offset = 1"), "0|1|null|[255]|null|{}");
    assert_eq!(
        topics.run("select timestamp, key, headers->>'h', t, s, a, a->>'$.b[1]', value->'a'->'b'->>0, value->'s' from t limit 1"),
        "2026-12-01 00:00:00.000|k|2|1|x\ny|{\"b\":[1,2.5]}|2.5|1|\"x\\ny\""
    );
    assert_eq!(topics.run("select sum(each.value) from t, json_each(t.value->'$.a.b') each"), "3.5");
}

#[test]
fn what_the_search_leaves_out_would_not_be_in_the_result() {
    let values = [
        "1",
        "2",
        "2.0",
        "2.5",
        "-1",
        "\"2\"",
        "\"ab\"",
        "\"Ab\"",
        "true",
        "null",
        "[1]",
        "18446744073709551615",
    ];
    let literals = [
        "0",
        "1",
        "2",
        "2.0",
        "2.5",
        "-1",
        "'2'",
        "'ab'",
        "'AB'",
        "null",
        "x'6162'",
        "18446744073709551615",
        "(select 2)",
    ];
    let times = [
        "'2026-11-30'",
        "'2026-12-03'",
        "'2026-12-03 00:00:00.001'",
        "1796169600000",
        "'2027-01-01'",
        "null",
    ];
    let patterns = ["'%b%'", "'a_'", "'A*'", "'*[ab]*'", "'%'", "'2%'", "'%\"f\":2%'"];
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut record = |_| {
            (
                *["", "2", "ab", "Ab", "2.0"].choose(&mut random).unwrap(),
                format!("{{\"f\":{}}}", values.choose(&mut random).unwrap()),
            )
        };
        let records: Vec<_> = (0..30).map(&mut record).collect();
        let mut rows =
            rows(records.iter().map(|(key, value)| (*key, value.as_str())).chain([("ab", "ab"), ("2", "")]));
        // Clocks go back.
        rows.iter_mut().for_each(|row| {
            row.timestamp_ms = random.random_bool(0.9).then(|| FIRST_MS + random.random_range(0..5) * DAY_MS)
        });
        let mut condition = |_| {
            let column =
                *["partition", "offset", "timestamp", "key", "value", "f"].choose(&mut random).unwrap();
            let operator = *["=", "<", "<=", ">", ">=", "in", "like", "glob"].choose(&mut random).unwrap();
            let collation = if random.random_bool(0.1) { " collate nocase" } else { "" };
            let mut pick = |list: &[&'static str]| *list.choose(&mut random).unwrap();
            let operands: &[_] = if column == "timestamp" { &times } else { &literals };
            match operator {
                "in" => format!("{column}{collation} in ({}, {})", pick(operands), pick(operands)),
                "like" | "glob" => format!("{column} {operator} {}", pick(&patterns)),
                _ => format!("{column} {operator} {}{collation}", pick(operands)),
            }
        };
        let conditions = (0..=seed % 2).map(&mut condition).collect::<Vec<_>>().join(" and ");
        let topics = Fixture::new([("t", rows)]);
        let select = |conditions| topics.run(&format!("select partition, offset from t where {conditions}"));
        // SQLite offers a table no condition within `case`.
        assert_eq!(
            select(conditions.clone()),
            select(format!("case when {conditions} then 1 end")),
            "seed {seed}: {conditions}"
        );
    }
}

#[test]
fn conditions_go_to_the_search() {
    let shop = Fixture::shop();
    for (conditions, expected) in [
        ("key = 'o7'", 1),
        ("key in ('o7', 'o8', 'none')", 2),
        ("key = 'o7' or key = 'o8'", 2),
        ("key = lower('O7')", 1),
        ("partition = 1 and offset between 5 and 9", 5),
        ("partition in (0, 2) and offset < 2", 4),
        ("timestamp >= '2026-12-02' and timestamp < date('2026-12-05')", 3),
        ("timestamp = 1796083200000", 1),
        ("value like '%\"ID\":29,%'", 1),
        ("id > 289 and customer in (1, 2)", 2),
    ] {
        assert_eq!(
            shop.traced(&format!("select count(*) from orders where {conditions}")),
            format!("{expected} by orders {expected}"),
            "{conditions}"
        );
    }
    assert_eq!(shop.traced("select count(*) from orders where key = 'o7' or id = 9"), "2 by orders 300");
}

#[test]
fn a_join_reads_each_topic_once_and_keeps_the_smaller() {
    let mut shop = Fixture::shop();
    shop.0.kept_bytes_max = 10_000;
    for (tables, expected) in [
        ("orders o join customers c on c.key = o.customer", 240),
        ("customers c join orders o on o.customer = c.key", 240),
        ("orders o join customers c on c.key = o.value->>'customer'", 240),
        ("orders o left join customers c on c.key = o.customer", 300),
        ("orders o where exists (select 1 from customers c where c.key = o.customer limit 1)", 240),
        ("orders o cross join customers c", 2400),
    ] {
        assert_eq!(
            shop.traced(&format!("select count(*) from {tables}")),
            format!("{expected} by orders 300, customers 8"),
            "{tables}"
        );
    }
    let too_large = "select count(*) from customers c left join orders o on o.customer = c.key";
    assert!(shop.error(too_large).contains("orders has more: add conditions"));
    assert_eq!(shop.run(&format!("{too_large} and o.id < 20")), "16");
    // A subquery that runs once needs no memory.
    assert_eq!(
        shop.run(
            "select count(*) from customers where key + 0 in (select customer from orders where id % 10 < 3)"
        ),
        "3"
    );
    shop.0.kept_bytes_max = 1 << 20;
    assert_eq!(
        shop.run(
            "select count(*) from customers c left join orders o on o.timestamp < c.timestamp and o.id > 0"
        ),
        "23"
    );
    assert_eq!(shop.run("select count(*) from customers c join orders o using (timestamp)"), "8");
    assert_eq!(
        shop.run(
            "with k(n) as (values ('o1'), ('o2'), ('o3')) select sum(id) from k cross join orders on key = n"
        ),
        "6"
    );
}

#[test]
fn values_of_other_shapes_are_null_and_counted() {
    let values =
        [r#"{"state":"a","n":1}"#, "text", "text", r#"{"state":"#, "", "[1]", r#"{"state":null,"n":2}"#];
    let topics = Fixture::new([("t", rows(values.map(|value| ("k", value))))]);
    let nulls = Nulls { values_not_json: 3, values_without_field: 1 };
    assert_eq!(
        topics.counted("select value->>'state', count(*) from t group by 1"),
        ("null|6 a|1".to_owned(), nulls)
    );
    assert_eq!(
        topics.counted("select count(state), sum(json_extract(value, '$.n')) from t"),
        ("1|3".to_owned(), nulls)
    );
    assert_eq!(topics.counted("select sum(value->>'n') from t group by key"), ("3".to_owned(), nulls));
}

#[test]
fn long_integers_keep_their_digits() {
    let ids = ["73314510714175488", "73314510714175489", "18446744073709551615", "18446744073709551614"];
    let values = ids.map(|id| format!("{{\"id\":{id}}}"));
    let topics = Fixture::new([("t", rows(values.iter().map(|value| ("k", value.as_str()))))]);
    for id in ids {
        assert_eq!(topics.run(&format!("select id from t where id = {id}")), id);
        assert_eq!(topics.run(&format!("select value->>'id' from t where value->>'id' = {id}")), id);
    }
}

#[test]
fn a_statement_can_only_select() {
    let (shop, directory) = (Fixture::shop(), tempfile::tempdir().unwrap());
    let file = directory.path().join("made").display().to_string();
    let (attach, vacuum) = (format!("attach '{file}' as x"), format!("vacuum into '{file}'"));
    for sql in [
        &attach,
        &vacuum,
        "vacuum",
        "pragma temp_store",
        "select * from pragma_database_list",
        "create table x(a)",
        "begin",
        "reindex",
    ] {
        assert_eq!(shop.error(sql), "only `select` is allowed", "{sql}");
    }
    assert!(shop.error("delete from orders").contains("may not be modified"));
    assert!(shop.error("select load_extension('x')").contains("load_extension"));
    assert_eq!(shop.error("select sqlite_version()"), "the function sqlite_version is not allowed");
    assert!(shop.0.run(&format!("select 1; {attach}"), &mut Lines::default()).is_err());
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn errors_say_what_to_write() {
    let shop = Fixture::shop();
    for (sql, expected) in [
        ("select * from order5", "there is no topic order5: did you mean orders?"),
        ("select * from a.b", "needs quotes: \"a.b\""),
        ("select * from my-topic", "needs quotes"),
        ("select o.custmer from orders o", "there is no column o.custmer: did you mean customer?"),
        ("select timestmap from orders", "did you mean timestamp?"),
        ("select 1 from orders where key = \"something\"", "single quotes"),
        ("select discount from orders", "value->>'discount'"),
        ("select 1 from \"a.b\" where timestamp > 'soon'", "`soon` is not a valid time"),
        ("select count(*) from orders where id = 1 or timestamp != 'soon'", "`soon` is not a valid time"),
        ("select value->>'$..a' from orders", "is not a valid path"),
    ] {
        assert!(shop.error(sql).contains(expected), "{sql}: {}", shop.error(sql));
    }
    let alike = Fixture::new([("t", Vec::new()), ("T", Vec::new())]);
    assert!(alike.error("select 1 from t a, T b").contains("can't tell"));
}

#[test]
fn an_endless_statement_can_be_interrupted() {
    let shop = Fixture::shop();
    struct Interrupt(Engine);
    impl Output for Interrupt {
        fn columns(&mut self, _: &[&str]) {
            self.0.is_interrupted.store(true, std::sync::atomic::Ordering::Relaxed);
        }

        fn row(&mut self, _: &[ResultValue<'_>]) -> Result<(), BoxError> {
            Err("a row".into())
        }
    }
    let endless = "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n";
    assert!(matches!(shop.0.run(endless, &mut Interrupt(shop.0.clone())), Err(QueryError::Interrupted)));
}
