//! Decimals keep their digits and their numeric order in every part of a statement.

use vltava_model::value_types::ValueType;

use super::types::{decoded, decoded_rows, whole};
use super::*;

const LOW: &str = "1.000000000000000001";
const HIGH: &str = "1.000000000000000002";

/// The keys count from 9.
fn amounts(amounts: &[&str]) -> Vec<Row> {
    let values: Vec<_> = amounts.iter().map(|it| format!(r#"{{"amount":"{it}"}}"#)).collect();
    decoded_rows(&values.iter().map(String::as_str).collect::<Vec<_>>())
}

/// `@` stands for a decimal, and `#` for its table.
const STATEMENTS: &[(&str, &str)] = &[
    ("select count(distinct @), count(@), min(@), max(@) from #", "6|7|-5.00|1500.00"),
    ("select count(*) from (select distinct @ from #)", "6"),
    ("select count(*) from # group by @ order by @", "1 1 1 1 2 1"),
    ("select count(*) from (select @ from # group by 1)", "6"),
    ("select @ from # order by 1, key", "-5.00 1.0 LOW HIGH 9.50 9.5000 1500.00"),
    ("select @ x from # where x > 1 and 2 > x order by x desc", "HIGH LOW"),
    ("select key from # where @ > 1000 and 1e3 < @ and @ < 9e999 and @ > -9e999", "14"),
    ("select key from # where @ = LOW and @ = 'LOW0' and @ = (LOW) and @ is not null", "10"),
    ("select key from # where @ in (1, HIGH) order by 1", "9 11"),
    ("select key from # where 1 in (@) and 1 between @ and @ and (@, 2) = (1, 2)", "11"),
    ("select key from # where @ between -6 and -4.5", "12"),
    ("select key from # where @ = cast(1 as integer)", "11"),
    ("select key from # where @ in (select 9.5) order by 1", "13 15"),
    ("select key from # where @ = (select max(@) from # where @ < 2)", "9"),
    ("select key from # where case @ when LOW then 1 end and nullif(@, LOW) is null", "10"),
    ("select key from # group by key having @ > 1000 and max(@) > 200", "14"),
    ("select max(@, 200), min(@, 200) from # where key = 13", "200|9.50"),
    ("select rank() over (order by @) from # order by key", "4 3 2 1 5 7 5"),
    ("select count(*) over (partition by @), @ > 200 from # order by key", "1|0 1|0 1|0 1|0 2|0 1|1 2|0"),
    ("select max(x), min(x) from (select lag(@, 1, 2000) over (order by key) x from #)", "2000|-5.00"),
    ("select count(*) from (select @ x from #) join (select @ x from #) using (x)", "9"),
    ("select count(*) from (select @ x from #) a join t b on a.x = b.amount", "9"),
    ("select count(*) from (select @ x from #) a join t b on a.x = b.offset", "3"),
    ("select count(*) from (select @ x from #) a join t b on a.x < b.amount", "20"),
    ("select max(x) from (select @ x from #) full join (select 2000 x) using (x)", "2000"),
    ("select count(x), max(x) from (select null x union select @ from #)", "6|1500.00"),
    ("select @ from # except select @ from # where key in (11, 15) order by 1", "-5.00 LOW HIGH 1500.00"),
    ("select @ from # where key = 9 union all select 7", "HIGH 7"),
    ("select key from # where cast(@ as text) = '9.50' and exists (select @ from #)", "13"),
    ("select iif(max(@) > 5, '1.10', '') = '1.1', max(@) || '' = '1500' from #", "0|0"),
    ("select key from # where iif(@ > 1000, 'A', '') = 'a' collate nocase", "14"),
    ("select key from # where (@, key) in (select 9.5, 13) or (@, key) > (200, 0) order by 1", "13 14"),
    ("select key from # where @ in (9.5) and @ not in (1, 2, 3) and @ like '%.50'", "13"),
    ("select key, max(@) from #", "14|1500.00"),
    ("select group_concat(key order by @, key) from #", "12,11,10,9,13,15,14"),
    (
        "select count(*) from (select @ x from #) where exists (select 1 from t where amount = x and key = 15)",
        "2",
    ),
    ("select count(*) from (select @ x from # group by @ having @ < 200) where x > 2", "1"),
    ("select max(column1) from (values (null), ('200'), ((select max(@) from #)), ('3'))", "1500.00"),
    ("select @ from # where key = 14 union all select '200' order by @", "200 1500.00"),
    ("select (select 1 where @ > 200) from # order by key", "null null null null null 1 null"),
    (
        "select count(*) from (select @ x from # limit 9) join (select @ x from # limit 9) using (x) where x = 9.5",
        "4",
    ),
    (
        "select json_array(json_group_array(@), json_group_array(distinct @)) from # where @ = 9.5",
        r#"[["9.50","9.5000"],["9.50"]]"#,
    ),
    ("select group_concat(@, 'a') = '9.50A9.5000' collate nocase from # where @ = 9.5", "1"),
    (
        "select (select max(x) from (select u.offset + k x from t u union select d)) from (select key k, @ d from #) where k > 13 order by k",
        "1500.00 17",
    ),
    ("select * from (select 7 n) s union all select @ from # where key = 14 order by s.n", "7 1500.00"),
    ("select cast(@ as int), @ / 2 from # where key = 13", "9|4.75"),
    ("select @ x from # where x || '' = '9.50'", "9.50"),
    ("select key from # where iif(key > 0, @, 0) > 1000", "14"),
    ("select key from # where coalesce(nullif(key, key), @) > 1000 and max(0, @) > 1000", "14"),
    ("select x from (select @ x from # where x > 0 union select 7) where x > 1000", "1500.00"),
    ("select max(x) from (select 7 x union all select * from (select @ from #))", "1500.00"),
    ("select @ from # where key < 15 union select 7 order by @", "-5.00 1.0 LOW HIGH 7 9.50 1500.00"),
];

/// These compute with reals.
const ROUNDING_STATEMENTS: &[(&str, &str)] = &[
    ("select sum(@), median(@), min(-@) from #", "1517.0|1.0|-1500.0"),
    ("select count(*) over (order by @ range 9 preceding) from # order by key", "4 4 4 1 5 1 5"),
    (
        "with r(x) as (select @ from # where key = 9 union select x + 4 from r where x < 10 limit 9) select max(x) from r",
        "13.0",
    ),
];

#[test]
fn decimals_are_exact_or_rounded_with_a_warning() {
    let topic = Fixture::new([("t", amounts(&[HIGH, LOW, "1.0", "-5.00", "9.50", "1500.00", "9.5000"]))]);
    let mut failures = Vec::new();
    for (decimal, table) in [
        ("amount", "t"),
        ("t.amount", "t"),
        ("(value->>'amount')", "t"),
        ("coalesce(amount, 'none')", "t"),
        ("coalesce(amount, 0)", "t"),
        ("case when key then amount end", "t"),
        ("iif(key = 11, 1.0, amount)", "t"),
        (
            "d",
            "(select key, key / 11.0 d from t where key = 11 union all select key, amount from t where key != 11)",
        ),
        ("d", "(select key, value->>'amount' d from t)"),
        ("d", "(select * from (select key, amount d, row_number() over (partition by key) from t))"),
        (
            "d",
            "(select key, amount d from t where key < 12 union all select key, amount from t where key > 11)",
        ),
        ("d", "(select t.key, e.value d from t, json_each(t.value) e)"),
        ("atom", "(select t.key, e.* from t, json_each(t.value) e)"),
    ] {
        let fill = |text: &str| {
            text.replace('@', decimal).replace('#', table).replace("LOW", LOW).replace("HIGH", HIGH)
        };
        for (statements, is_rounded) in [(STATEMENTS, false), (ROUNDING_STATEMENTS, true)] {
            for (sql, expected) in statements {
                let mut lines = Lines::default();
                let warnings = topic.0.run(&fill(sql), &mut lines).map(|it| it.warnings.concat());
                let warns_correctly = warnings
                    .as_ref()
                    .is_ok_and(|it| if is_rounded { it.contains("rounded") } else { it.is_empty() });
                if lines.0.join(" ") != fill(expected) || !warns_correctly {
                    failures.push(format!("{}: {:?} {warnings:?}", fill(sql), lines.0));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn long_decimals_need_not_be_in_the_sample() {
    let mut values = vec![LOW, HIGH, "9007199254740993.00", "9007199254740993", "-100000000000000000001"];
    values.extend(["0.5"; 250]);
    let mut topic = Fixture::new([("t", amounts(&values))]);
    assert_eq!(topic.run("select count(distinct amount), min(amount) from t"), "5|-100000000000000000001");
    // The conditions have to apply before the inner side is kept.
    topic.0.kept_bytes_max = 4000;
    assert_eq!(
        topic.run("select count(*) from t a join t b using (amount) where a.amount > 1 and 1 < b.amount"),
        "6"
    );
}

#[test]
fn a_compound_keeps_the_scale_of_each_decimal() {
    let topics = Fixture::new([("t", amounts(&["0.10"])), ("u", amounts(&["0.0050"]))]);
    assert_eq!(topics.run("select amount from t union all select amount from u"), "0.10 0.0050");
    assert_eq!(topics.run("select amount from u union select amount from t order by 1"), "0.0050 0.10");
}

#[test]
fn a_decimal_key_is_exact() {
    let mut rows = rows([("10.50", ""), (HIGH, ""), (LOW, ""), ("9.00", "")]);
    rows.iter_mut().for_each(|row| row.key_types = whole(ValueType::Decimal));
    assert_eq!(
        Fixture::new([("t", rows)]).run("select distinct key from t where key > 1 order by 1"),
        format!("{LOW} {HIGH} 9.00 10.50")
    );
}

#[test]
fn a_string_in_a_union_with_a_decimal_matches_its_text() {
    let mut rows = amounts(&["007", "12", "1e3", "7.00"]);
    rows[..3].iter_mut().for_each(|row| row.value_types = Some(Box::default()));
    let topic = Fixture::new([("t", rows)]);
    for field in ["amount", "value->>'amount'"] {
        for (condition, keys) in
            [("= '007'", "9"), ("in ('12', '1e3')", "10 11"), ("!= '007'", "10 11 12"), ("= 7", "12")]
        {
            assert_eq!(
                topic.run(&format!("select key from t where {field} {condition}")),
                keys,
                "{field} {condition}"
            );
        }
    }
    assert!(topic.warnings("select 1 from t where amount > 5").contains("compares text"));
    assert!(topic.warnings("select max(amount) = '1E3' collate nocase from t").contains("no effect"));
    assert!(
        decoded(&[r#"{"amount":"1.0"}"#]).warnings("select amount > 'x' from t").contains("compares text")
    );
}

#[test]
fn a_decimal_can_become_a_double() {
    for doubles in [1, 250] {
        let mut values = vec![
            r#"{"amount":"2.00","o":{"amount":"2.00"}}"#,
            r#"{"amount":"16.00","o":{"amount":"16.00"}}"#,
        ];
        values.extend(vec![r#"{"amount":3.0,"o":{"amount":3.0}}"#; doubles]);
        let mut rows = decoded_rows(&values);
        rows[2..].iter_mut().for_each(|row| row.value_types = Some(Box::default()));
        let topic = Fixture::new([("t", rows)]);
        for number in ["amount", "value->>'amount'", "o->>'amount'", "(select e.value from json_each(o) e)"] {
            assert_eq!(topic.run(&format!("select key from t where {number} > 15")), "10", "{number}");
            assert_eq!(topic.run(&format!("select {number} / 2 from t where key = 11")), "1.5", "{number}");
        }
    }
}

#[test]
fn a_google_decimal_can_have_any_notation() {
    let values = ["2.5e8", "+1", "-.5", "007", "1.000000000000000001E0", "25E-3", "3."]
        .map(|it| format!(r#"{{"p":{{"value":"{it}"}}}}"#));
    let mut rows = rows(values.iter().map(|it| ("k", it.as_str())));
    for row in &mut rows {
        row.value_types =
            Some(Box::new([(r#"{"p":{"value":"#.len(), ValueType::Decimal)].into_iter().collect()));
    }
    let topic = Fixture::new([("t", rows)]);
    assert_eq!(
        topic.run("select distinct p->>'value' from t order by 1"),
        format!("-0.5 0.025 1 {LOW} 3 7 250000000")
    );
    for condition in ["> 1000", "= '2.5e8'", "like '%e8'"] {
        assert_eq!(
            topic.run(&format!("select p->>'value' from t where p->>'value' {condition}")),
            "2.5e8",
            "{condition}"
        );
    }
}

/// `j` has the decimals of `t` as the strings and the numbers of plain JSON.
fn with_json(decimals: &[&str]) -> Fixture {
    let values: Vec<_> = decimals.iter().map(|it| format!(r#"{{"s":"{it}","n":{it}}}"#)).collect();
    let json = rows(decimals.iter().copied().zip(values.iter().map(String::as_str)));
    Fixture::new([("t", amounts(decimals)), ("j", json)])
}

#[test]
fn whatever_is_mixed_with_a_decimal_becomes_one() {
    let topics = with_json(&["9.50", "10.00", "-100000000000000000001"]);
    for other in ["s", "n", "j.key", "j.value->>'n'"] {
        for (sql, expected) in [
            ("select amount from t except select @ from j", ""),
            ("select count(*) from (select @ from j intersect select amount from t)", "3"),
            ("select count(*) from (select @ x from j union all select amount from t) group by x", "2 2 2"),
            (
                "select count(*) from (select amount from t union all select @ from j) where amount = '9.50'",
                "2",
            ),
            ("select count(*) from j where @ in (select amount from t union select 0)", "3"),
            ("select count(*) from j join (select iif(key, amount, 0) x from t) on x = @", "3"),
            (
                "select count(*) from t join (select @ x from j union all select amount from t) on x = amount",
                "6",
            ),
        ] {
            topics.assert_exact(&sql.replace('@', other), expected);
        }
        for mixed in [
            "iif(t.key = 9, amount, @)",
            "case t.key when 9 then @ else amount end",
            "coalesce(@, amount)",
            "max(@, amount)",
        ] {
            let sql =
                format!("select t.key, {mixed} = '9.50' from t join j using (partition) order by {mixed}");
            topics.assert_exact(&sql.replace('@', other), "11|0 9|1 10|0");
        }
    }
    topics.assert_exact("select n x, j.partition from j where x = 10 union all select amount, 7 from t where key = 9 order by j.n, j.partition", "9.50|7 10.0|1");
}

#[test]
fn a_number_among_decimals_is_still_shown_as_a_number() {
    let topic = decoded(&[r#"{"amount":"9.50"}"#, r#"{"amount":7}"#, r#"{"amount":null}"#]);
    for mixed in ["coalesce(amount, 0.5)", "iif(key < 11, value->>'amount', 0.5)"] {
        topic.assert_exact(
&format!("select x, json_array(x), x || '', length(x), cast(x as text), x like '7' from (select {mixed} x from t)"),
r#"9.50|["9.50"]|9.50|4|9.50|0 7|[7]|7|1|7|1 0.5|[0.5]|0.5|3|0.5|0"#);
    }
}

#[test]
fn long_numbers_have_their_own_buckets_in_a_join() {
    let ids: Vec<_> = (0..50).map(|it| format!("1{it:024}")).collect();
    let topics = with_json(&ids.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(
        topics.run("select count(distinct vltava_bucket_3), count(distinct vltava_bucket(s)) from j"),
        "50|50"
    );
    for join in [
        "t a join t b using (amount)",
        "t join j on amount = n",
        "t join j on amount = s || '.00'",
        "j a join j b using (key)",
    ] {
        topics.assert_exact(&format!("select count(*) from {join}"), "50");
    }
    assert_eq!(topics.run("select count(*) from j a cross join j b on cast(a.s as real) = b.key"), "2500");
}

#[test]
fn a_decimal_can_become_a_string() {
    for types in [Some(Box::default()), None] {
        let mut rows = amounts(&["9.50"; 250]);
        rows[2..].iter_mut().for_each(|row| row.value_types.clone_from(&types));
        let topic = Fixture::new([("t", rows)]);
        let sql = "select amount, count(*) from t where amount = '9.50' group by 1";
        assert_eq!(topic.run(sql), "9.50|250");
        assert!(topic.warnings(sql).contains("older records"));
    }
}

#[test]
fn arithmetic_does_not_depend_on_the_scale() {
    for ten in ["10", "10.00"] {
        with_json(&[ten]).assert_exact("select amount / 4, 5 / amount, (amount + 1) / 4, sum(amount) / 4, cast(amount as int) / 4 from t", "2.5|0.5|2.75|2.5|2");
    }
    let topics = with_json(&["9007199254740993.000"]);
    topics.assert_exact(
        "select cast(amount as integer), printf('%d%% %s', 1, amount) from t",
        "9007199254740993|1% 9007199254740993.000",
    );
    assert_eq!(topics.run("select amount % 2 from t"), "1");
    assert!(topics.warnings("select printf('%s %.*f', 1, 2, amount) from t").contains("rounded"));
}

#[test]
fn inherited_frames_and_distinct_lists_see_numbers() {
    let topics = with_json(&["9.50", "10", "10.00"]);
    topics.assert_exact(
        "select count(*) over (w range 1 preceding) from t window w as (order by amount)",
        "1 3 3",
    );
    topics.assert_exact("select group_concat(distinct amount) from t", "9.50,10");
}

#[test]
fn a_long_number_that_is_rounded_beside_decimals_causes_a_warning() {
    let topics = with_json(&[LOW, "1.0"]);
    for other in [
        "values (LOW)",
        "select LOW",
        "cast('LOW' as decimal(38, 18))",
        "select n from j",
        "select value->>'n' from j",
    ] {
        let sql = format!("select key from t where amount in ({other})").replace("LOW", LOW);
        assert!(topics.warnings(&sql).contains("rounded"), "{sql}");
    }
    topics.assert_exact(&format!("select count(*) from t where amount > -({LOW})"), "2");
    topics.assert_exact(
        "select t.key, j.partition from t join j on amount = j.value->'n' order by 1",
        "9|0 10|1",
    );
    topics.assert_exact(&format!("select count(*) from j where n = {LOW}"), "2");
}
