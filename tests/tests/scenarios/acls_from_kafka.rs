//! `deploy/acls-from-kafka`: the commands that it prints, as a shell takes them.

use std::fs;
use std::process::Command;

use vltava_tests::cli::CommandOutput;

/// In the form of `kafka-acls.sh --list`.
const LISTED: &str = "\
Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=sales-, patternType=PREFIXED)`: \r
 \t(principal=User:CN=o'hara, OU=$(false), host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)
\t(principal=User:*, host=10.0.0.7, operation=WRITE, permissionType=DENY)
\t(principal=Group:sales, host=*, operation=READ, permissionType=DENY)

Current ACLs for resource `ResourcePattern(resourceType=DELEGATION_TOKEN, name=*, patternType=LITERAL)`:
 \t(principal=User:bob, host=*, operation=DESCRIBE, permissionType=ALLOW)

Current ACLs for resource `ResourcePattern(resourceType=GROUP, name=-a, name=b, patternType=LITERAL)`:
 \t(principal=User:bob, host=*, operation=READ, permissionType=ALLOW)

Current ACLs for resource `ResourcePattern(resourceType=CLUSTER, name=kafka-cluster, patternType=LITERAL)`:
 \t(principal=User:bob, host=*, operation=ALL, permissionType=ALLOW)
";

#[test]
fn entries_become_commands_and_the_others_are_named() {
    let directory = tempfile::tempdir().expect("it can be made");
    let listed = directory.path().join("listed");
    fs::write(&listed, LISTED).expect("it can be written");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/acls-from-kafka");
    let turned = CommandOutput::from(Command::new(script).arg(listed).output().expect("it runs"));
    let left_out: Vec<_> = turned.err.lines().filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!((turned.code, left_out), (Some(1), vec!["4", "7"]), "{turned:?}");

    let show_arguments = format!("vltava() {{ printf '%s|' \"$@\"; echo; }}\n{}", turned.out);
    let shown = Command::new("sh").args(["-c", &show_arguments]).output().expect("it runs");
    let expected = "\
acls|add|--allow=User:CN=o'hara, OU=$(false)|--operation|describe-configs|--topic=sales-|--prefixed|
acls|add|--deny=User:*|--operation|write|--topic=sales-|--prefixed|--host|10.0.0.7|
acls|add|--allow=User:bob|--operation|read|--group=-a, name=b|
acls|add|--allow=User:bob|--operation|all|--cluster|
";
    assert_eq!(CommandOutput::from(shown).ok(), expected);
}
