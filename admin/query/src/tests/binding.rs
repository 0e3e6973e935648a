//! Names, warnings, functions, and syntax that the generated statements do not cover.

use super::*;

#[test]
fn doubtful_names_and_comparisons_cause_warnings() {
    let values =
        [r#"{"value":5,"userId":1,"amount":"40","n":1}"#, r#"{"userid":2,"after":{"id":3},"a.b":4}"#];
    let topic = Fixture::new([("t", rows(values.map(|value| ("k", value))))]);
    for (sql, words) in [
        ("select avg(value) from t", "write value->>'value'"),
        ("select userId from t", "hides the field userid"),
        ("select 1 from t where amount < 100", "`amount < 100` compares text with a number"),
        ("select 1 from t where value->>'n' = '1'", "compares text"),
        ("select 1 from t where key in (select n from t)", "compares text"),
        ("select 1 from t where key > 5", "compares text"),
    ] {
        assert!(topic.warnings(sql).contains(words), "{sql}: {}", topic.warnings(sql));
    }
    assert_eq!(topic.warnings("select value->>'value' from t where key = 5 or cast(amount as real) > n"), "");
    assert_eq!(topic.run("select sum(userId), sum(value->>'after.id'), sum(value->>'a.b') from t"), "1|3|4");
    assert!(topic.error("select userId, userid from t").contains("cannot tell"));
    assert!(topic.error("select after.id from t").contains("value->>'after.id'"));
    assert!(topic.error("select value from t, json_each(t.value)").contains("t.value"));
    assert!(
        Fixture::new([("t", rows([("k", "\0\0\0\0\x01x")]))])
            .error("select n from t")
            .contains("--schema-registry")
    );
}

#[test]
fn a_field_hides_an_outer_column_and_an_alias() {
    let values = [r#"{"id":1,"amount":500}"#, r#"{"id":2,"amount":20000}"#];
    let topic = Fixture::new([("orders", rows(values.map(|value| ("k", value))))]);
    let missing = "with wanted(id) as (values (1), (99)) select id from wanted where id not in";
    for name in ["orders.id", "id"] {
        assert_eq!(topic.run(&format!("{missing} (select {name} from orders)")), "99");
    }
    assert_eq!(topic.run("select (value->>'amount') / 100 as amount from orders where amount > 1000"), "200");
}

#[test]
fn rewritten_joins_use_an_index() {
    let shop = Fixture::shop();
    assert_eq!(
        shop.traced("select id from (select 'o299' as k) cross join orders on key = k"),
        "299 by orders 1"
    );
    let latest = "(select key, max(offset) from customers group by key)";
    for tables in [
        format!("orders o left join {latest} c on c.key = o.customer"),
        format!("(select customer from orders) o join {latest} c on c.key = o.customer"),
        format!("(select customer from orders) o left join {latest} c on c.key = o.customer"),
    ] {
        let sql = format!("select count(c.key) from {tables}");
        assert_eq!(shop.run(&sql), "240", "{sql}");
        let plan = shop.run(&format!("explain query plan {sql}"));
        assert!(plan.contains("INDEX (vltava_bucket"), "{sql}: {plan}");
    }
}

#[test]
fn less_common_syntax_is_bound() {
    let shop = Fixture::shop();
    for (sql, expected) in [
        ("-- a comment\rselect 1;\r", "1"),
        ("select max(timestamp) between '2026-12' and '2027-01' from customers", "1"),
        ("values (1, 'a'), (2, x'00')", "1|a 2|[0]"),
        (
            "select all 1 'a', 2 [b], 3 window, 4 over, cast(1 as decimal(3, 1)), -9223372036854775808",
            "1|2|3|4|1|-9223372036854775808",
        ),
        (
            "select 1 is not distinct from 1, 1 not null, 1 isnull, 'a%' like 'a!%' escape '!', 1 in (), ~1, 1 = not 0",
            "1|1|0|1|0|-2|1",
        ),
        (
            "select sum(id) over w from orders not indexed window w as (order by id desc nulls last rows 1 preceding) limit 1, 1",
            "597",
        ),
        (
            "select group_concat(distinct name order by name desc) filter (where key < '2') from customers",
            "c1,c0",
        ),
        (
            "with a as (select * from b), b(n) as (values (1)) select name from a join customers on key = n where n in b",
            "c1",
        ),
        (
            "with recursive r(n) as (select 5 union select n + 1 from r join customers on key = n) select max(n) from r",
            "8",
        ),
        ("select count(*) from (orders o join customers c on c.key = o.customer)", "240"),
        (
            "select count(*) from customers a join (orders o join customers c on c.key = o.customer) on a.key = c.key",
            "240",
        ),
        ("select count(*) from orders o join customers c on (c.key, 1) = (o.customer, 1)", "240"),
        (
            "select count(customer) from orders join (select key as customer from customers) using (customer)",
            "240",
        ),
        ("select count(*) from customers natural join customers b", "8"),
        (
            "select timestamp > '2026-12-02' from customers union select 2 order by timestamp > '2026-12-02' desc",
            "2 1 0",
        ),
        ("select count(*) from customers where (timestamp, key) >= (1796169600000, '2')", "6"),
        ("select case min(timestamp) when '2026-12-01' then 'first' end from customers", "first"),
    ] {
        assert_eq!(shop.run(sql), expected, "{sql}");
    }
}

#[test]
fn long_chains_and_deep_nesting_are_accepted() {
    let shop = Fixture::shop();
    for link in [
        " or id = -1",
        " and id < 5",
        " or (id < 0 and key like 'x')",
        " or timestamp < '2026-01-01'",
        " = 1",
    ] {
        assert_eq!(
            shop.run(&format!("select id from orders where id = 1{}", link.repeat(990))),
            "1",
            "{link}"
        );
    }
    for (open, close, count) in
        [("(", ")", 2400), ("(", " or 0)", 990), ("abs(", ")", 600), ("* from (select ", ")", 200)]
    {
        assert_eq!(
            shop.run(&format!("select {}1{}", open.repeat(count), close.repeat(count))),
            "1",
            "{open}"
        );
    }
}

#[test]
fn nullif_and_common_tables_compare_times() {
    let shop = Fixture::shop();
    assert_eq!(shop.run("select count(nullif(timestamp, '2026-12-01')), count(nullif('2026-12-01', timestamp)) from customers"), "7|7");
    assert_eq!(
        shop.run("with d(t) as (values ('2026-12-02')) select key from customers where timestamp in d"),
        "1"
    );
    assert_eq!(
        shop.run(
            "with a as (select '2026-12-02' not in d), d as (select timestamp from customers) select * from a"
        ),
        "0"
    );
}

#[test]
fn outer_conditions_pass_through_a_joined_subquery() {
    let shop = Fixture::shop();
    for source in ["(select id, customer from orders)", "common"] {
        let trace = shop.traced(&format!(
            "with common as (select id, customer from orders) select name from {source} o join customers c on c.key = o.customer where o.id = 7"
        ));
        assert!(trace.starts_with("c7 by") && trace.contains("orders 1"), "{trace}");
    }
}

#[test]
fn a_join_into_a_parenthesized_join_uses_an_index() {
    let shop = Fixture::shop();
    let tables = "orders o left join (customers join customers b on customers.name = b.name) on customers.key = o.customer";
    let sql = format!("select count(b.key) from {tables}");
    assert_eq!(shop.run(&sql), "240");
    let plan = shop.run(&format!("explain query plan {sql}"));
    assert!(plan.contains("INDEX (vltava_bucket"), "{plan}");
    assert_eq!(shop.run(&format!("select * from {tables} limit 1")).split('|').count(), 18);
}

#[test]
fn every_permitted_function_exists() {
    let topics = Fixture::new([("dbstat", rows([("k", "v")]))]);
    for name in permitted::FUNCTIONS.iter().flat_map(|names| names.split(' ')) {
        let result = topics.0.run(&format!("select \"{name}\"(1)"), &mut Lines::default());
        assert!(!format!("{result:?}").contains("no such function"), "{name}");
    }
    for (sql, expected) in [
        (
            "select sqrt(' 16'), sqrt(-1), sqrt('inf'), ln(0), log(100), log(2, 8), log(1, 8)",
            "4.0|null|null|null|2.0|3.0|null",
        ),
        (
            "select ceil(1.5), floor('7'), trunc(-1.5), mod(-7, 4), mod(1, 0), pow(2, 3), degrees(pi())",
            "2.0|7|-1.0|-3.0|null|8.0|180.0",
        ),
        (
            "select median(value), percentile(value, 25), percentile_disc(value, 0.9) from json_each('[9,1,null,3,5]')",
            "4.0|2.5|5.0",
        ),
        ("select median(value) over (rows 1 preceding) from json_each('[9,1,3]')", "9.0 5.0 2.0"),
        (r"select 'o-17' regexp '^o-\d+$', 17 regexp '8', null regexp 'a'", "1|0|null"),
        ("select key from dbstat", "k"),
    ] {
        assert_eq!(topics.run(sql), expected, "{sql}");
    }
    assert!(topics.error("select 'a' regexp '('").contains("not a valid regular expression"));
    assert!(topics.error("select percentile(1, 101)").contains("from 0 to 100"));
}

#[test]
fn extensions_stay_disabled_without_the_authorizer() {
    let connection = rusqlite::Connection::open_in_memory().unwrap();
    permitted::remove_extensions(&connection).unwrap();
    let error = connection.execute_batch("select load_extension('missing')").unwrap_err();
    assert!(error.to_string().contains("not authorized"), "{error}");
}
