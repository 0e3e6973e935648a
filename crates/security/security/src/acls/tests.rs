//! Transcripts of authorization decisions, and a comparison of the index with a plain scan.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use vltava_model::access::acl::ANY;

use super::*;

/// Reads an entry as [`Acl`] shows it.
fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split_whitespace().collect();
    let [permission, principal, operation, "on", resource, name, pattern, "from", host] = words[..] else {
        panic!("no entry: {text}")
    };
    Acl {
        resource: ResourceType::from_name(resource).unwrap(),
        pattern: PatternType::from_name(pattern.trim_matches(['(', ')'])).unwrap(),
        name: name.into(),
        principal: principal.into(),
        host: host.into(),
        operation: AclOperation::from_name(operation).unwrap(),
        permission: Permission::from_name(permission).unwrap(),
    }
}

fn settings() -> AuthorizerSettings {
    let super_users = [Principal::user("root")].into();
    AuthorizerSettings { enabled: true, super_users, allow_if_no_acl: false }
}

fn authorizer(acls: &str) -> Authorizer {
    authorizer_with(settings(), acls)
}

fn authorizer_with(settings: AuthorizerSettings, acls: &str) -> Authorizer {
    Authorizer::new(settings, acls.lines().map(str::trim).filter(|line| !line.is_empty()).map(acl))
}

/// Decides `PRINCIPAL OPERATION RESOURCE NAME [HOST]`. Without a name, asks for any resource of the type.
fn ask(authorizer: &Authorizer, request: &str) -> String {
    let words: Vec<&str> = request.split_whitespace().collect();
    let principal: Principal = words[0].parse().unwrap();
    let operation = AclOperation::from_name(words[1]).unwrap();
    let resource = ResourceType::from_name(words[2]).unwrap();
    let host = words.get(4).unwrap_or(&"192.168.1.9").parse().unwrap();
    let decision = match words.get(3) {
        Some(name) => authorizer.decide((&principal).into(), host, operation, resource, name),
        None => authorizer.decide_any((&principal).into(), host, operation, resource),
    };
    format!("{}: {}", if decision.allowed { "yes" } else { "no" }, decision.reason)
}

/// Checks a transcript of alternating requests and decisions.
fn check(authorizer: &Authorizer, transcript: &str) {
    let lines: Vec<&str> = transcript.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let decided: Vec<String> =
        lines.chunks(2).flat_map(|it| [it[0].into(), ask(authorizer, it[0])]).collect();
    assert_eq!(decided, lines);
}

#[test]
fn an_entry_applies_to_every_address_of_its_subnet() {
    let authorizer = authorizer(
        "Allow User:* Read on Topic t (Literal) from 10.0.0.0/8
         Allow User:* Read on Topic t (Literal) from 2001:db8::/32
         Deny User:bob Read on Topic t (Literal) from 10.1.0.9/16
         Deny User:bob Read on Topic t (Literal) from 10.0.0.0/33",
    );
    check(
        &authorizer,
        "User:bob Read Topic t 10.0.0.0
         yes: Allow User:* Read on Topic t (Literal) from 10.0.0.0/8
         User:bob Read Topic t 10.1.255.255
         no: Deny User:bob Read on Topic t (Literal) from 10.1.0.9/16
         User:bob Read Topic t ::ffff:10.1.0.1
         no: Deny User:bob Read on Topic t (Literal) from 10.1.0.9/16
         User:bob Read Topic t 2001:db8:1::1
         yes: Allow User:* Read on Topic t (Literal) from 2001:db8::/32
         User:bob Read Topic t 11.0.0.0
         no: no ACL allows it
         User:bob Read Topic t a00::1
         no: no ACL allows it",
    );
}

#[test]
fn the_entry_that_decided_is_named() {
    let authorizer = authorizer(
        "Allow User:* Read on Topic green2 (Literal) from *
         Allow User:bob Read on Topic green (Prefixed) from *
         Allow User:* Read on Topic beta (Prefixed) from *
         Allow User:* Read on Topic alpha (Prefixed) from *
         Deny User:bob Read on Topic alp (Prefixed) from *
         Allow User:bob Write on Group * (Literal) from *
         Deny User:* Write on Group wheel (Literal) from *",
    );
    check(
        &authorizer,
        "User:bob Read Topic green1
         yes: Allow User:bob Read on Topic green (Prefixed) from *
         User:eve Read Topic green1
         no: no ACL allows it
         User:eve Read Topic green2
         yes: Allow User:* Read on Topic green2 (Literal) from *
         User:bob Read Topic alpha
         no: Deny User:bob Read on Topic alp (Prefixed) from *
         User:eve Read Topic alpha
         yes: Allow User:* Read on Topic alpha (Prefixed) from *
         User:bob Write Group wheel
         no: Deny User:* Write on Group wheel (Literal) from *
         User:bob Write Group any
         yes: Allow User:bob Write on Group * (Literal) from *
         User:bob Read Topic ala
         no: no ACL names the resource
         User:bob Create Cluster kafka-cluster
         no: no ACL names the resource
         User:root Write Group wheel
         yes: the principal is a super user",
    );
}

#[test]
fn denying_all_also_denies_implied_operations() {
    let authorizer = authorizer(
        "Deny User:alice All on Topic foo (Literal) from *
         Allow User:alice Read on Topic foo (Prefixed) from *
         Allow User:* Describe on Topic foo (Prefixed) from *",
    );
    check(
        &authorizer,
        "User:alice Describe Topic foo
         no: Deny User:alice All on Topic foo (Literal) from *
         User:alice Read Topic foobar
         yes: Allow User:alice Read on Topic foo (Prefixed) from *
         User:bob Describe Topic foo
         yes: Allow User:* Describe on Topic foo (Prefixed) from *
         User:bob Read Topic foo
         no: no ACL allows it",
    );
}

#[test]
fn some_operations_allow_to_describe_but_none_denies_it() {
    for (requested, granted, implied) in [
        ("Describe", "Read", true),
        ("Describe", "Write", true),
        ("Describe", "Delete", true),
        ("Describe", "Alter", true),
        ("Describe", "Create", false),
        ("Describe", "AlterConfigs", false),
        ("DescribeConfigs", "AlterConfigs", true),
        ("DescribeConfigs", "Alter", false),
        ("Read", "Describe", false),
        ("Read", "All", true),
    ] {
        let allowing = authorizer(&format!("Allow User:bob {granted} on Topic foo_ (Prefixed) from *"));
        let request = format!("User:bob {requested} Topic foo_bar");
        assert_eq!(ask(&allowing, &request).starts_with("yes"), implied, "{requested} {granted}");
        let denying = authorizer(&format!(
            "Allow User:bob {requested} on Topic * (Literal) from *
             Deny User:bob {granted} on Topic foo_ (Prefixed) from *"
        ));
        assert_eq!(ask(&denying, &request).starts_with("no"), granted == "All", "{requested} {granted}");
    }
}

#[test]
fn hosts_are_compared_as_addresses() {
    let authorizer = authorizer(
        "Deny User:alice Read on Topic foo (Literal) from 192.168.1.1
         Allow User:alice Read on Topic foo (Literal) from *
         Allow User:* Describe on Topic bar (Literal) from 0:0:0:0:0:0:0:1
         Allow User:* Read on Topic baz (Literal) from localhost",
    );
    check(
        &authorizer,
        "User:alice Read Topic foo 192.168.1.2
         yes: Allow User:alice Read on Topic foo (Literal) from *
         User:alice Read Topic foo 192.168.1.1
         no: Deny User:alice Read on Topic foo (Literal) from 192.168.1.1
         User:alice Read Topic foo ::ffff:192.168.1.1
         no: Deny User:alice Read on Topic foo (Literal) from 192.168.1.1
         User:eve Describe Topic bar ::1
         yes: Allow User:* Describe on Topic bar (Literal) from 0:0:0:0:0:0:0:1
         User:eve Describe Topic bar 127.0.0.1
         no: no ACL allows it
         User:eve Read Topic baz 127.0.0.1
         no: no ACL allows it",
    );
}

#[test]
fn everybody_may_use_what_no_entry_names_if_so_configured() {
    let acls = "Allow User:alice Read on Topic orders (Literal) from *";
    let open = authorizer_with(AuthorizerSettings { allow_if_no_acl: true, ..settings() }, acls);
    check(
        &open,
        "User:bob Read Topic orders
         no: no ACL allows it
         User:bob Read Topic payments
         yes: no ACL names the resource
         User:bob Write Topic
         yes: no ACL names the resource
         User:bob Write Group workers
         yes: no ACL names the resource",
    );
    let all_named = format!("{acls}\nAllow User:alice Read on Topic * (Literal) from *");
    check(
        &authorizer_with(AuthorizerSettings { allow_if_no_acl: true, ..settings() }, &all_named),
        "User:bob Read Topic payments
         no: no ACL allows it
         User:bob Read Topic
         no: no ACL allows it",
    );
    check(
        &authorizer_with(AuthorizerSettings::default(), acls),
        "User:bob Write Topic orders
         yes: access control is disabled",
    );
}

#[test]
fn a_prefix_that_is_denied_covers_longer_ones() {
    let steps = [
        ("Allow User:bob Read on Group abcde (Prefixed) from *", true),
        ("Deny User:bob Read on Group abcd (Prefixed) from *", false),
        ("Allow User:bob Read on Group abc (Prefixed) from *", true),
        ("Deny User:* All on Group a (Prefixed) from 192.168.1.9", false),
        ("Allow User:bob Read on Group ab (Prefixed) from *", false),
        ("Allow User:bob Read on Group b (Literal) from *", true),
        ("Deny User:bob Read on Group b (Literal) from *", false),
        ("Allow User:bob Read on Group * (Literal) from *", true),
        ("Deny User:bob Read on Group * (Literal) from *", false),
    ];
    for count in 1..=steps.len() {
        let acls: Vec<&str> = steps[..count].iter().map(|step| step.0).collect();
        let decision_text = ask(&authorizer(&acls.join("\n")), "User:bob Read Group");
        assert_eq!(
            decision_text.starts_with("yes"),
            steps[count - 1].1,
            "{}: {decision_text}",
            steps[count - 1].0
        );
        assert!(ask(&authorizer(&acls.join("\n")), "User:root Read Group").starts_with("yes"));
    }
}

/// The rules without an index: every entry is read.
fn scan(
    settings: &AuthorizerSettings,
    acls: &[Acl],
    (principal, host, operation): (&str, &str, AclOperation),
    name: &str,
) -> bool {
    let named: Vec<&Acl> = acls
        .iter()
        .filter(|acl| match acl.pattern {
            PatternType::Literal => &*acl.name == name || &*acl.name == ANY,
            PatternType::Prefixed => name.starts_with(&*acl.name),
        })
        .collect();
    let decides = |permission| {
        named.iter().any(|acl| {
            acl.permission == permission
                && [principal, "User:*"].contains(&&*acl.principal)
                && [host, ANY].contains(&&*acl.host)
                && applies_to(acl, operation)
        })
    };
    !decides(Permission::Deny) && (decides(Permission::Allow) || named.is_empty() && settings.allow_if_no_acl)
}

const NAMES: &[&str] = &["", "*", "a", "ab", "aba", "abab", "abb", "b", "ba", "bab", "c", "cé", "cê"];
const PRINCIPALS: &[&str] = &["User:a", "User:b", "User:*", "Group:a"];
const HOSTS: &[&str] = &["*", "10.0.0.1", "10.0.0.2", "nowhere"];
const OPERATIONS: &[AclOperation] =
    &[AclOperation::Read, AclOperation::Describe, AclOperation::Write, AclOperation::All];

fn any_acl() -> impl Strategy<Value = Acl> {
    let pattern = (select(PatternType::ALL), select(NAMES));
    let who = (select(PRINCIPALS), select(HOSTS));
    (pattern, who, select(OPERATIONS), select(Permission::ALL)).prop_map(
        |((pattern, name), (principal, host), operation, permission)| Acl {
            resource: ResourceType::Topic,
            pattern,
            name: name.into(),
            principal: principal.into(),
            host: host.into(),
            operation,
            permission,
        },
    )
}

proptest! {
    #![proptest_config(Config {
        cases: 500, rng_seed: RngSeed::Fixed(0x5eed), failure_persistence: None, ..Config::default()
    })]

    #[test]
    fn removed_entries_leave_no_trace(acls in prop::collection::vec((any_acl(), any::<bool>()), 1..14)) {
        let mut changed = Authorizer::new(settings(), acls.iter().map(|(acl, _)| acl.clone()));
        let mut kept = Vec::new();
        for (acl, is_kept) in acls {
            if is_kept { kept.push(acl) } else { changed.apply(AclChange::Removed, &acl) }
        }
        let built = Authorizer::new(settings(), kept);
        let topics = |it: &Authorizer| it.resources.get(&ResourceType::Topic).cloned().unwrap_or_default();
        prop_assert_eq!(topics(&changed), topics(&built));
        prop_assert_eq!(changed.group_denials, built.group_denials);
    }

    #[test]
    fn the_index_decides_as_a_scan_does(acls in prop::collection::vec(any_acl(), 0..14), allow_if_no_acl: bool) {
        let settings = AuthorizerSettings { allow_if_no_acl, ..settings() };
        let authorizer = Authorizer::new(settings.clone(), acls.clone());
        for principal in ["User:a", "User:b", "User:c", "Group:a"] {
            for (host, operation) in [("10.0.0.1", AclOperation::Read), ("10.0.0.3", AclOperation::Describe)] {
                let requested = (principal, host, operation);
                let scan = |name: &str| scan(&settings, &acls, requested, name);
                let principal: Principal = principal.parse().unwrap();
                let host = host.parse().unwrap();
                for name in NAMES.iter().copied().chain(["abac", "ac", "d"]) {
                    let decision = authorizer.decide((&principal).into(), host, operation, ResourceType::Topic, name);
                    prop_assert_eq!(decision.allowed, scan(name), "{:?} {} {:?}", requested, name, decision);
                    if let DecisionReason::Acl(acl) = decision.reason {
                        prop_assert!(acls.contains(acl));
                        prop_assert_eq!(decision.allowed, acl.permission == Permission::Allow);
                    }
                }
                // Some name begins with each prefix and is none of the others.
                let some = NAMES.iter().any(|name| scan(name) || scan(&format!("{name}~")));
                let decision = authorizer.decide_any((&principal).into(), host, operation, ResourceType::Topic);
                prop_assert_eq!(decision.allowed, some, "{:?} {:?}", requested, decision);
            }
        }
    }
}

#[test]
fn entries_that_do_not_concern_a_decision_do_not_slow_it_down() {
    let steps = |unrelated: &dyn Fn(usize) -> String, count| {
        let mut acls = "Allow User:bob Read on Topic orders (Prefixed) from *".to_owned();
        for number in 0..count {
            acls += "\n";
            acls += &unrelated(number);
        }
        let authorizer = authorizer(&acls);
        index::STEPS.set(0);
        assert!(ask(&authorizer, "User:bob Read Topic orders-eu").starts_with("yes"));
        assert!(ask(&authorizer, "User:eve Read Topic orders-eu").starts_with("no"));
        assert!(ask(&authorizer, "User:bob Read Topic").starts_with("yes"));
        index::STEPS.get()
    };
    let unrelated: [(&str, &dyn Fn(usize) -> String); 5] = [
        ("topics", &|number| format!("Allow User:bob Read on Topic p{number} (Literal) from *")),
        ("prefixes", &|number| format!("Deny User:* All on Topic orders-f{number} (Prefixed) from *")),
        ("users", &|number| format!("Allow User:{number} All on Topic orders (Prefixed) from *")),
        ("hosts", &|number| {
            format!("Deny User:bob Read on Topic * (Literal) from 10.1.{}.{}", number / 256, number % 256)
        }),
        ("groups", &|number| format!("Allow User:bob Read on Group orders{number} (Prefixed) from *")),
    ];
    for (kind, unrelated) in unrelated {
        let few = steps(unrelated, 100);
        let many = steps(unrelated, 10_000);
        assert!(many <= few, "{kind}: {few} steps with 100 entries, {many} with 10,000");
    }
}
