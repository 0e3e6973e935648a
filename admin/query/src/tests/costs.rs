//! Statements that need not compare all pairs of records, or read all of each record.

use super::*;

#[test]
fn a_join_on_expressions_looks_its_rows_up() {
    let shop = Fixture::shop();
    for (tables, count) in [
        ("orders a join orders b on a.value->>'$.id' = b.value->>'$.id'", "300"),
        ("customers b, orders a where a.value->>'customer' = b.key || '' and id >= 0", "240"),
        ("customers a cross join orders b on a.key = b.value->>'customer'", "240"),
        ("customers a left join orders b on a.key = b.value->>'customer'", "240"),
        ("orders a left join orders b on a.offset = cast(b.value->>'id' as integer)", "300"),
        ("orders a join orders b on cast(a.id as text) = cast(b.id as text)", "300"),
        ("orders a join (select key from orders) b on upper(a.key) = upper(b.key)", "300"),
        ("orders a left join orders b on a.id = b.id + 1 left join orders c on b.id + 1 = c.id - 1", "300"),
        (
            "orders a where exists (select 1 from customers b where lower(b.key) = a.value->>'customer')",
            "240",
        ),
    ] {
        let sql = format!("select count(*) from {tables}");
        shop.assert_exact(&sql, count);
        let plan = shop.run(&format!("explain query plan {sql}"));
        let tables = tables.matches("orders").count() + tables.matches("customers").count();
        assert_eq!(plan.matches("INDEX (vltava_bucket_").count(), tables - 1, "{sql}: {plan}");
        assert_eq!(shop.traced(&sql).split(", ").count(), tables, "each is read once in {sql}: {plan}");
    }
}

#[test]
fn an_expression_is_not_indexed_where_that_would_change_its_value() {
    let shop = Fixture::shop();
    let unmatched = "select count(*) from orders a left join customers b on a.customer = b.key";
    shop.assert_exact(&format!("{unmatched} join customers c on coalesce(b.name, 'c0') = c.name"), "300");
    let both =
        format!("{unmatched} left join customers c on 0 where coalesce(b.name, 'x') = ifnull(c.name, 'x')");
    assert_eq!(shop.run(&both), "60");
    assert!(shop.warnings(&both).contains("no index"));
    let aliased =
        "select b.key || '' as k from orders a join customers b on a.id + 0 = k || '' where a.id = 3";
    assert_eq!(shop.run(aliased), "3");
}

#[test]
fn brokers_sort_by_offset_and_send_only_what_is_used() {
    use RowOrder::{ByPartition, HighestOffsetFirst, LowestOffsetFirst};
    use SearchOutput::{Nothing, Records, WithoutValues};
    let shop = Fixture::shop();
    for (sql, result, access) in [
        (
            "select id from orders order by offset desc limit 4",
            "297 298 299 294",
            (HighestOffsetFirst, Records),
        ),
        ("select key from orders where id > 3 order by offset limit 1", "o4", (LowestOffsetFirst, Records)),
        ("select max(offset) from orders", "99", (HighestOffsetFirst, WithoutValues)),
        (
            "select key from orders order by offset desc, partition desc limit 1",
            "o299",
            (ByPartition, WithoutValues),
        ),
        ("select count(*) from orders", "300", (ByPartition, Nothing)),
        ("select count(*) from orders where value like '%:7}'", "30", (ByPartition, Records)),
        ("select count(distinct rowid) from orders", "300", (ByPartition, WithoutValues)),
    ] {
        assert_eq!(shop.run(sql), result, "{sql}");
        assert_eq!(std::mem::take(&mut *shop.1.accesses.lock().unwrap()), [access], "{sql}");
    }
}

#[test]
fn a_full_join_keeps_the_index_of_its_columns_and_warns_if_it_has_none() {
    let shop = Fixture::shop();
    let join = "select count(*) from orders a full join orders b on a.value->>'id' = b.value->>'id'";
    assert!(shop.warnings(join).contains("no index"));
    let with_column = format!("{join} and a.key = b.key");
    shop.assert_exact(&with_column, "300");
    assert!(!shop.run(&format!("explain query plan {with_column}")).contains("MATERIALIZE"));
}

#[test]
fn a_search_that_follows_a_sorted_one_is_pushed_down() {
    let sql = "select count(*) from orders where offset = (select max(offset) from customers)";
    assert_eq!(Fixture::shop().traced(sql), "3 by customers 8, orders 3");
}

#[test]
fn a_join_that_columns_can_index_copies_no_topic() {
    let shop = Fixture::shop();
    for tables in [
        "customers c join orders o on c.offset + 0 >= 0 and c.key || '' = o.customer || '' and c.key = o.customer",
        "customers c left join orders o on c.key = o.customer and c.key || '' = o.customer || ''",
        "customers c join orders o on c.key = o.value->>'customer' join customers d on d.key = c.key",
    ] {
        shop.assert_exact(&format!("select count(*) from {tables}"), "240");
        let plan = shop.run(&format!("explain query plan select count(*) from {tables}"));
        assert!(!plan.contains("AUTOMATIC"), "{tables}: {plan}");
    }
}
