//! Values that have a type in their schema.

use vltava_model::value_types::{TimeUnit, ValueType, ValueTypes};

use super::*;

const TYPES: [(&str, ValueType); 7] = [
    ("ratio", ValueType::Float),
    ("amount", ValueType::Decimal),
    ("at", ValueType::Timestamp(TimeUnit::Micros)),
    ("day", ValueType::Date),
    ("opens", ValueType::Time(TimeUnit::Millis)),
    ("sent", ValueType::TimestampText),
    ("raw", ValueType::Bytes),
];

pub(super) fn decoded(values: &[&str]) -> Fixture {
    Fixture::new([("t", decoded_rows(values))])
}

pub(super) fn decoded_rows(values: &[&str]) -> Vec<Row> {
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
        row.key_types = whole(ValueType::Number);
    }
    rows
}

pub(super) fn whole(value_type: ValueType) -> Option<Box<ValueTypes>> {
    Some(Box::new([(0, value_type)].into_iter().collect()))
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

#[test]
fn a_field_can_change_its_time_unit() {
    let mut rows = decoded_rows(&[r#"{"at":1796428800000}"#, r#"{"at":1796083200000000}"#]);
    rows[0].value_types = Some(Box::new([(6, ValueType::Timestamp(TimeUnit::Millis))].into_iter().collect()));
    let topic = Fixture::new([("t", rows)]);
    assert_eq!(topic.run("select at, date(at) from t where at > '2026-12-04'"), "1796428800000|2026-12-05");
    assert_eq!(topic.run("select key from t where at < '2026-12-04'"), "10");
    assert!(
        topic.warnings("select 1 from t where value->>'at' > '2026-12-04'").contains("unit at at differs")
    );
}

#[test]
fn alternative_times_share_one_unit() {
    let topic = decoded(&[r#"{"at":1796083200000000,"day":20788}"#, r#"{"at":null,"day":20791}"#]);
    for time in [
        "coalesce(at, day)",
        "coalesce(at, '2026-12-04')",
        "iif(at, at, day)",
        "case when at then at else '2026-12-04' end",
        "case key when 9 then at when 10 then day end",
        "max(day, ifnull(at, 0))",
        "max(day, '2026-12-02')",
    ] {
        assert_eq!(
            topic.run(&format!("select date(x) from (select {time} x from t) where x > '2026-12-03'")),
            "2026-12-04",
            "{time}"
        );
    }
    for arms in [
        "select day x from t union all select at from t",
        "select null x union select at from t union select * from (select day from t) order by x",
    ] {
        assert_eq!(
            topic.run(&format!("with u as ({arms}) select date(x) from u where x > '2026-12-03'")),
            "2026-12-04",
            "{arms}"
        );
    }
    assert!(
        topic.warnings("select day from t union select at from t order by t.day").contains("different units")
    );
    assert_eq!(topic.run("select key from t where coalesce(at, 'none') = 'none'"), "10");
    assert!(
        topic.warnings("select 1 from t where at > unixepoch('2026-12-03')").contains("counts microseconds")
    );
}

#[test]
fn trailing_tombstones_do_not_hide_types() {
    let mut rows = decoded_rows(&[r#"{"amount":"9.50"}"#; 252]);
    for row in &mut rows[2..] {
        row.value = None;
        row.value_types = None;
    }
    assert_eq!(
        Fixture::new([("t", rows)]).run("select sum(amount) from t where value->>'amount' < 20"),
        "19.0"
    );
}

#[test]
fn text_operations_see_the_strings_of_decoded_json() {
    let orders = orders();
    for source in ["t", "(select amount, raw, sent from t)"] {
        let results =
            "replace(amount, '.', ''), '$' || amount, cast(amount as text), json_array(raw, amount)";
        assert_eq!(
            orders.run(&format!("select {results} from {source} where amount like '%.50' and sent <> ''")),
            r#"950|$9.50|9.50|["/w==","9.50"]"#
        );
    }
}

#[test]
fn long_decimals_are_compared_exactly() {
    let topic = decoded(&[r#"{"amount":"1.000000000000000001"}"#, r#"{"amount":"1.000000000000000002"}"#]);
    assert_eq!(topic.run("select key from t where amount > 1"), "9 10");
    assert_eq!(topic.run("select key from t where amount = '1.000000000000000001'"), "9");
    assert_eq!(topic.run("select key from t where value->>'amount' in (3, 1.000000000000000002)"), "10");
    assert_eq!(topic.run("select count(*) from (select amount from t) where amount > 1"), "2");
}

#[test]
fn the_values_of_a_map_keep_their_type() {
    let topic = decoded(&[r#"{"m":{"amount":"9.50"}}"#, r#"{"m":{"amount":"30.00"}}"#, r#"{"m":{}}"#]);
    assert_eq!(topic.run("select e.value from t, json_each(t.m) e where e.value > 20"), "30.00");
    assert!(orders().warnings("select 1 from t, json_each(t.value)").contains("different types"));
}

#[test]
fn strings_match_in_a_field_that_also_has_another_type() {
    let mut rows = decoded_rows(&[r#"{"raw":"test","at":"n/a"}"#, r#"{"raw":"AA==","at":1796083200000000}"#]);
    rows[0].value_types = Some(Box::default());
    let topic = Fixture::new([("t", rows)]);
    assert_eq!(topic.run("select key from t where raw = 'test' and at = 'n/a'"), "9");
    assert!(orders().error("select 1 from t where at > 'soon'").contains("not a valid time"));
}

#[test]
fn a_missing_column_is_traced_to_its_cause() {
    let topic = decoded(&[r#"{"not_decoded":"schema 1: unknown","base64":""}"#]);
    assert!(topic.error("select id from t").contains("not decoded (schema 1: unknown)"));
    assert!(decoded(&[]).error("select id from t").contains("no readable records"));
}

#[test]
fn defaults_and_year_prefixes_keep_their_meaning() {
    let orders = orders();
    assert_eq!(
        orders.run("select printf('%s', amount), iif(paid, amount, '-'), iif(paid, raw, '-') from t"),
        "9.50|9.50|/w== 1500.00|-|-"
    );
    assert_eq!(orders.run("select key from t where coalesce(iif(paid, amount), '0') = '0'"), "10");
    assert_eq!(orders.run("select key from t where iif(paid, timestamp) < '2027' and sent < '2027'"), "9");
}

#[test]
fn nan_and_infinity_match_their_text() {
    for finite in [1, 250] {
        let mut values = vec![r#"{"ratio":"NaN"}"#, r#"{"ratio":"inf"}"#, r#"{"ratio":"007"}"#];
        values.extend(vec![r#"{"ratio":1.5}"#; finite]);
        let mut rows = decoded_rows(&values);
        rows[2..].iter_mut().for_each(|row| row.value_types = Some(Box::default()));
        let topic = Fixture::new([("t", rows)]);
        for field in ["ratio", "value->>'ratio'"] {
            for (condition, keys) in [
                ("= 'NaN'", "9"),
                ("like 'nan'", "9"),
                ("is null", "9"),
                ("= 'inf'", "10"),
                ("= '007'", "11"),
                ("not in ('NaN', 1.5)", "10 11"),
            ] {
                let sql = format!("select key from t where {field} {condition}");
                assert_eq!(topic.run(&sql), keys, "{sql}");
            }
        }
        assert!(
            topic.warnings("select 1 from (select ratio from t) where ratio = 'NaN'").contains("NaN is null")
        );
    }
}

#[test]
fn patterns_match_the_displayed_text_of_a_time() {
    let orders = orders();
    for condition in [
        "day like '2026-12-02%'",
        "day not like '%-01'",
        "value->>'at' glob '2026-12-01 *1'",
        "like('00:%', opens)",
        "at regexp '^[0-9]+1$'",
        "at like '1796%1'",
    ] {
        assert_eq!(orders.run(&format!("select key from t where {condition}")), "10", "{condition}");
    }
    assert!(orders.warnings("select 1 from t where at like '2026%'").contains("stored number"));
}

#[test]
fn an_array_or_object_equals_its_own_path() {
    let values = [r#"{"a":[1, 2]}"#, r#"{"a":{"b": "c d"}}"#, r#"{"a":{"b": "cd"}}"#, r#"{"a":"[3, 4]"}"#];
    let topic = Fixture::new([("t", rows(values.map(|value| ("[1, 2]", value))))]);
    for source in [
        "t where a = value->>'a'",
        "t where a in (select json_extract(value, '$.a') from t)",
        "t x join t y on x.a = y.value->>'a'",
        "(select '[1, 2]' k) join t on k = key",
    ] {
        assert_eq!(topic.run(&format!("select count(*) from {source}")), "4", "{source}");
    }
    assert_eq!(topic.run("select a from t where a = '[1, 2]'"), "[1, 2]");
}

#[test]
fn the_fields_of_a_key_keep_their_types() {
    for nulls in [0, 250] {
        let mut keys = vec![
            r#"{"amount":"9","day":20788,"m":{"amount":"9"}}"#,
            r#"{"amount":"10","day":20790,"m":{"amount":"10"}}"#,
        ];
        keys.extend(vec![r#"{"amount":null,"day":null,"m":{"amount":"0"}}"#; nulls]);
        let mut rows = decoded_rows(&keys);
        for row in &mut rows {
            row.key = row.value.replace(r#"{"amount":"x"}"#.into());
            row.key_types = row.value_types.take();
        }
        let topic = Fixture::new([("t", rows)]);
        for condition in [
            "key->>'amount' = 10",
            "key->'m'->>'amount' > 9",
            "key->>'day' > '2026-12-02'",
            "date(json_extract(key, '$.day')) = '2026-12-03'",
            "key->>'amount' = (select max(k->>'amount') from (select key k from t))",
            "exists (select 1 from json_each(t.key, '$.m') e where e.value > 9)",
        ] {
            topic.assert_exact(&format!("select partition from t where {condition}"), "1");
        }
    }
}

#[test]
fn a_whole_key_can_be_a_time() {
    let mut rows = rows([("20788", ""), ("20790", "")]);
    rows.iter_mut().for_each(|row| row.key_types = whole(ValueType::Date));
    let topic = Fixture::new([("t", rows)]);
    for condition in ["> '2026-12-02'", "= 20790", "= '20790'"] {
        topic
            .assert_exact(&format!("select key, date(key) from t where key {condition}"), "20790|2026-12-03");
    }
}

#[test]
fn nan_and_infinity_are_not_shown_as_null() {
    let topic = decoded(&[
        r#"{"ratio":"NaN"}"#,
        r#"{"ratio":null}"#,
        r#"{"ratio":"NaN"}"#,
        r#"{"ratio":"-Infinity"}"#,
    ]);
    for field in ["ratio", "value->>'ratio'"] {
        for key in [field, "1", "x"] {
            assert_eq!(
                topic.run(&format!("select {field} x, count(*) from t group by {key}")),
                "null|1 -Infinity|1 NaN|2"
            );
        }
        for result in [field.to_owned(), format!("cast({field} as text)"), format!("{field} || ''")] {
            assert_eq!(topic.run(&format!("select distinct {result} from t")), "NaN null -Infinity");
        }
        let sql = format!("select max(x) from (select {field} x from t)");
        assert_eq!(topic.run(&sql), "-Infinity");
        assert!(topic.warnings(&sql).contains("NaN is null"));
    }
}

#[test]
fn json_functions_keep_types_or_cause_a_warning() {
    let orders = orders();
    for json in [
        "json(value)",
        "json_patch('{}', value)",
        "json_patch(items->0, value)",
        "json_set(value, '$.a', 1)",
        "iif(paid, value, value)",
    ] {
        orders.assert_exact(&format!("select max({json}->>'amount') from t"), "1500.00");
    }
    for sql in [
        "select json_object('a', amount)->>'a' from t",
        "select x->0->>'at' from (select json_array(json(value)) x from t)",
        "select value->>('amo' || 'unt') from t",
        "select atom from t, json_tree(items)",
        "select atom from t, json_each(json_array(amount))",
    ] {
        assert!(orders.warnings(sql).contains("types of the schema"), "{sql}");
    }
    orders.assert_exact("select json_object('a', paid)->>'a' from t", "1 0");
    assert!(orders.warnings("select 1 from t where at like '2026-12-01T%'").contains("a space"));
}

#[test]
fn a_name_with_a_dot_keeps_its_type() {
    let mut rows = rows([("", r#"{"a.b":"9"}"#), ("", r#"{"a.b":"10"}"#)]);
    for row in &mut rows {
        row.value_types = Some(Box::new([(7, ValueType::Decimal)].into_iter().collect()));
    }
    Fixture::new([("t", rows)]).assert_exact("select max(value->>'a.b') from t", "10");
}

#[test]
fn a_map_that_is_empty_throughout_the_sample_keeps_its_type() {
    let mut values = vec![r#"{"m":{"amount":"9"}}"#, r#"{"m":{"amount":"10"}}"#, r#"{"m":null}"#];
    values.extend([r#"{"m":{}}"#; 250]);
    decoded(&values).assert_exact("select max(e.value) from t, json_each(m) e", "10");
}
