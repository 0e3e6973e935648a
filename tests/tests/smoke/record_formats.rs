//! The main path of the `record_formats` scenarios.

use std::fs;

use serde_json::Value;
use vltava_tests::fixtures::record_formats::{CONSUME, assert_has, delimited, load, shell};
use vltava_tests::fixtures::scheduled_delivery::single;

#[test]
fn chosen_formats_apply_to_output_and_conditions() {
    let cluster = single("");
    load(&cluster, 41, (1..4).map(|cents| delimited(1, &[8, cents])));
    let directory = cluster.scratch().join("shop");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("price.proto"), "syntax = 'proto3'; message Price { int32 cents = 1; }")
        .unwrap();
    let order =
        "syntax = 'proto3'; import 'shop/price.proto'; message A {} message Order { Price price = 1; }";
    fs::write(directory.join("order.proto"), order).unwrap();
    let run = |command: &str| {
        shell(&cluster, &format!("$V {command} --key-format long --value-format shop/order.proto#Order"))
    };
    assert_eq!(run(&format!("{CONSUME} --print-key --max-messages 1")), "41\t{\"price\":{\"cents\":1}}\n");
    for condition in ["--key 42", "--contains 42", "--json price.cents=2"] {
        let hit: Value = run(&format!("find t --output json {condition}")).parse().unwrap();
        assert_eq!(hit["key"], "42", "{condition}");
    }
    assert_eq!(run("query --output csv \"select price->>'cents' as c from t where key = 43\""), "c\n3\n");
    assert_has(&run("find t --max-hits 1 2>&1"), &["--key-format", "order.proto#Order"]);
    for (flags, expected) in [
        ("--key-format hex --key 000000000000002A", "1 hit "),
        ("--key-format long --key abc", "not valid for --key-format long"),
        ("--key-format int --key 42", "an int has 4 bytes"),
        ("--key-format json --key '{\"id\": 7}'", "no spaces"),
        ("--json 'x=>2'", "write `>=`"),
        ("--json 'at>-1h'", "absolute time"),
    ] {
        assert_has(&shell(&cluster, &format!("$V find t {flags} 2>&1")), &[expected]);
    }
    for (format, reason) in [
        ("lung", "choose from"),
        ("registry", "--schema-registry"),
        ("none.avsc", "none.avsc"),
        ("shop/order.proto#B", "choose from A, Order"),
    ] {
        assert_has(
            &shell(&cluster, &format!("$V find t --value-format {format}")),
            &["exit status: 2", reason],
        );
    }
}
