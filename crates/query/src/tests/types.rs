//! Values that have a type in their schema.

use vltava_model::value_types::{TimeUnit, ValueType};

use super::*;

const TYPES: [(&str, ValueType); 6] = [
    ("amount", ValueType::Decimal),
    ("at", ValueType::Timestamp(TimeUnit::Micros)),
    ("day", ValueType::Date),
    ("opens", ValueType::Time(TimeUnit::Millis)),
    ("sent", ValueType::TimestampText),
    ("raw", ValueType::Bytes),
];

fn decoded(values: &[&str]) -> Fixture {
    let mut rows = rows(values.iter().map(|value| ("", *value)));
    for (number, (row, value)) in (9..).zip(rows.iter_mut().zip(values)) {
        let mut types = Vec::new();
        for (name, value_type) in TYPES {
            types.extend(
                value
                    .match_indices(&format!("\"{name}\":"))
                    .map(|(at, label)| (at + label.len(), value_type)),
            );
        }
        row.value_types = Some(Box::new(types.into_iter().collect()));
        row.key = Some(format!("{number}").into());
        row.key_type = Some(ValueType::Number);
    }
    Fixture::new([("t", rows)])
}

fn orders() -> Fixture {
    decoded(&[
        r#"{"amount":"9.50","at":1796083200000000,"day":20788,"opens":36000000,"sent":"2026-12-01T00:00:00Z","raw":"/w==","paid":true,"items":[{"amount":"2.00"}]}"#,
        r#"{"amount":"1500.00","at":1796083200000001,"day":20789,"opens":0,"sent":"2026-12-01T00:00:00.500Z","raw":"AA==","paid":false,"items":[{"amount":"10.00"}]}"#,
    ])
}

#[test]
fn conditions_respect_the_types_of_a_schema() {
    let orders = orders();
    for condition in [
        "amount > 1000",
        "amount = 1500",
        "amount = '1500.00'",
        "value->>'amount' > 10",
        "items->0->>'amount' > 5",
        "exists (select 1 from json_each(t.value, '$.items') e where e.value->>'amount' > 5)",
        "amount = (select max(value->>'amount') from (select value from t limit 5))",
        "at > '2026-12-01'",
        "at = '2026-12-01 00:00:00.000001'",
        "at > 1796083200000000",
        "at % 2 = 1",
        "at < timestamp",
        "coalesce(at, 0) > '2026-12-01'",
        "day = '2026-12-02'",
        "day >= '2026-12-01 10:00:00'",
        "day > at",
        "day = 20789",
        "date(day) = '2026-12-02'",
        "opens < '09:30'",
        "sent > '2026-12-01T02:00:00+02:00'",
        "sent = (select max(sent) from t)",
        "raw = x'00'",
        "raw = 'AA=='",
        "not paid",
        "key > 9",
        "key = '10'",
    ] {
        let sql = format!("select key from t where {condition}");
        assert_eq!(orders.run(&sql), "10", "{condition}");
        assert_eq!(orders.warnings(&sql), "", "{condition}");
    }
    assert_eq!(orders.run("select key from t order by sent"), "9 10");
    assert!(
        orders.warnings("select 1 from t where at > 2026-12-01").contains("`2013` is read as 1970-01-01")
    );
}

#[test]
fn results_keep_their_json_form_unless_they_are_typed() {
    let mut orders = orders();
    let sql = "select amount, (select max(amount) from t), at, day, raw, paid from t order by 1 limit 1";
    assert_eq!(orders.run(sql), "9.50|1500.00|1796083200000000|20788|/w==|1");
    orders.0.has_typed_results = true;
    assert_eq!(orders.run(sql), "9.50|1500.00|2026-12-01 00:00:00.000000|2026-12-01|[255]|true");
}

#[test]
fn long_decimals_are_selected_exactly() {
    let topic = decoded(&[r#"{"amount":"1.234567890123456789012"}"#]);
    assert_eq!(
        topic.run("select amount, value->>'amount' from t"),
        "1.234567890123456789012|1.234567890123456789012"
    );
    assert!(topic.warnings("select sum(amount) from t").contains("rounded"));
}

#[test]
fn a_field_that_is_null_throughout_the_sample_keeps_its_type() {
    let mut values = vec![r#"{"day":null}"#; 250];
    values[0] = r#"{"day":20789}"#;
    assert_eq!(decoded(&values).run("select count(*) from t where day > '2026-12-01'"), "1");
}

#[test]
fn binary_headers_keep_their_bytes() {
    let headers = vec![RecordHeader { key: "n".into(), value: Some(vec![0, 200].into()) }];
    let topic = Fixture::new([("t", vec![Row { headers, ..Row::default() }])]);
    assert_eq!(topic.run("select hex(headers->>'n'), headers from t"), r#"00C8|{"n":{"base64":"AMg="}}"#);
}

#[test]
fn long_integers_are_ordered_as_numbers() {
    let values = [r#"{"n":100000000000000000000}"#, r#"{"n":20000000000000000001}"#, r#"{"n":-5.5}"#];
    let topic = Fixture::new([("t", rows(values.map(|value| ("k", value))))]);
    assert_eq!(
        topic.run("select 20000000000000000000 > 100000000000000000000, -20000000000000000000 < -1"),
        "0|1"
    );
    assert_eq!(
        topic.run("select n from t where n > 20000000000000000000 and n < 9e19 or n < -5"),
        "20000000000000000001 -5.5"
    );
    assert_eq!(topic.run("select partition from t order by n"), "2 1 0");
}
