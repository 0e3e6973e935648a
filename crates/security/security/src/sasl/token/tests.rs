//! Valid tokens, and each way in which a token can be invalid.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::jwks::{Jwks, JwksError};
use super::super::testing::{same_every_run, token, tokens};
use super::{Token, TokenError, TokenRules, TokenVerifier};

const NOW: u64 = 1_800_000_000;

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

fn es256() -> Value {
    json!({ "alg": "ES256", "kid": "1" })
}

/// Checks a token with these claims, and a subject and an end if they have none.
fn check(rules: TokenRules, mut claims: Value) -> Result<Token, TokenError> {
    let all = claims.as_object_mut().unwrap();
    all.entry("sub").or_insert(json!("alice"));
    all.entry("exp").or_insert(json!(NOW + 60));
    tokens(rules).check(&token(&es256(), &claims), at(NOW))
}

#[test]
fn a_good_token_names_a_user_for_a_time() {
    let claims = json!({ "scope": "read write", "iat": NOW + 30, "nbf": NOW - 5, "exp": NOW as f64 + 60.5 });
    let token = check(TokenRules { prefix: "x:".into(), ..TokenRules::default() }, claims).unwrap();
    assert_eq!((&*token.subject, token.expires), ("x:alice", at(NOW + 60)));
}

#[test]
fn a_token_is_good_from_its_beginning_to_its_end_give_or_take_the_skew() {
    let times = |claims| check(TokenRules::default(), claims).map(|_| ());
    assert_eq!(times(json!({ "exp": NOW - 29 })), Ok(()));
    assert_eq!(times(json!({ "exp": NOW - 30 })), Err(TokenError::Expired(30)));
    assert_eq!(times(json!({ "nbf": NOW + 30 })), Ok(()));
    assert_eq!(times(json!({ "nbf": NOW + 31 })), Err(TokenError::Early { claim: "nbf", ahead: 31 }));
    assert_eq!(times(json!({ "iat": NOW + 3600 })), Ok(()), "only the issuer's clock is ahead");
    assert!(matches!(times(json!({ "iat": "soon" })), Err(TokenError::Malformed(_))));
    for wrong in [json!(null), json!("soon"), json!(-1), json!(1e300), json!([NOW])] {
        assert!(matches!(times(json!({ "exp": wrong })), Err(TokenError::Malformed(_))), "{wrong}");
    }
    let endless = token(&es256(), &json!({ "sub": "alice" }));
    assert!(matches!(tokens(TokenRules::default()).check(&endless, at(NOW)), Err(TokenError::Malformed(_))));
}

#[test]
fn a_token_for_somebody_else_is_refused() {
    let audience = |expected: &[&str], claims| {
        let audiences = expected.iter().map(|&name| name.to_owned()).collect();
        check(TokenRules { audiences, ..TokenRules::default() }, claims).map(|_| ())
    };
    assert_eq!(audience(&["vltava", "logs"], json!({ "aud": "logs" })), Ok(()));
    assert_eq!(audience(&["vltava"], json!({ "aud": ["mail", "vltava"] })), Ok(()));
    assert_eq!(
        audience(&["vltava"], json!({ "aud": "mail" })),
        Err(TokenError::Audience(vec!["mail".into()]))
    );
    assert_eq!(audience(&["vltava"], json!({})), Err(TokenError::Audience(vec![])));
    assert_eq!(audience(&[], json!({})), Ok(()));
    assert_eq!(audience(&["vltava"], json!({ "aud": 1 })), Err(TokenError::Audience(vec![])));
    assert_eq!(audience(&[], json!({ "aud": "mail" })), Ok(()), "the check is waived");
}

#[test]
fn a_subject_never_becomes_the_principal_of_a_certificate() {
    let name = |prefix: &str, subject: &str| {
        let rules =
            TokenRules { prefix: prefix.into(), node_names: vec!["node".into()], ..TokenRules::default() };
        check(rules, json!({ "sub": subject })).map(|token| token.subject)
    };
    for reserved in ["CN=admin", "OU=a,O=b", "cn=admin", "1.2.840.113549.1.9.1=#16", "node", "ANONYMOUS"] {
        assert_eq!(name("", reserved), Err(TokenError::ReservedSubject(reserved.into())));
        assert_eq!(name("x:", reserved), Ok(format!("x:{reserved}")));
    }
    for usual in ["admin", "YWxpY2U=", "QUJD==", "a+b=c@example.com"] {
        assert_eq!(name("", usual).as_deref(), Ok(usual));
    }
}

#[test]
fn the_issuer_is_the_expected_one() {
    let rules = TokenRules { issuer: Some("https://issuer".into()), ..TokenRules::default() };
    assert!(check(rules.clone(), json!({ "iss": "https://issuer" })).is_ok());
    let other = check(rules.clone(), json!({ "iss": "https://issuer/" }));
    assert_eq!(other, Err(TokenError::Issuer(Some("https://issuer/".into()))));
    assert_eq!(check(rules, json!({})), Err(TokenError::Issuer(None)));
}

#[test]
fn names_of_claims_are_configurable() {
    let rules =
        TokenRules { subject_claim: "email".into(), scope_claim: "scp".into(), ..TokenRules::default() };
    let good = check(rules.clone(), json!({ "email": "a@b", "scp": ["x", "y z"] })).unwrap();
    assert_eq!(good.subject, "a@b");
    for email in [json!(null), json!(""), json!("  "), json!(5), json!("x".repeat(256))] {
        let refused = check(rules.clone(), json!({ "email": email }));
        assert_eq!(refused, Err(TokenError::Subject("email".into())));
    }
}

/// Each way to sign by RSA, and the other curves: made by another implementation.
#[test]
fn every_accepted_algorithm_is_checked() {
    let keys = Jwks::parse(include_str!("keys.json")).unwrap();
    let tokens = TokenVerifier { keys, rules: TokenRules::default() };
    let signed = include_str!("signed.txt");
    assert_eq!(signed.lines().count(), 9);
    for line in signed.lines() {
        let (algorithm, token) = line.split_once(' ').unwrap();
        assert_eq!(tokens.check(token, at(NOW)).unwrap().subject, "alice", "{algorithm}");
        // The claims' last character but one: another user, or no JSON.
        let claims_end = token.rfind('.').unwrap();
        let mut changed = token.to_owned();
        changed.replace_range(claims_end - 2..claims_end - 1, "1");
        assert_eq!(tokens.check(&changed, at(NOW)), Err(TokenError::Signature), "{algorithm}");
    }
}

#[test]
fn the_example_of_rfc_7515_is_checked() {
    let example = "eyJhbGciOiJFUzI1NiJ9\
        .eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ\
        .DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    let tokens = tokens(TokenRules { subject_claim: "iss".into(), ..TokenRules::default() });
    assert_eq!(tokens.check(example, at(1_300_819_000)).unwrap().subject, "joe");
    assert_eq!(tokens.check(example, at(1_300_819_500)), Err(TokenError::Expired(120)));
}

#[test]
fn a_token_cannot_choose_how_it_is_checked() {
    let claims = json!({ "sub": "alice", "exp": NOW + 60 });
    let check =
        |header: Value| tokens(TokenRules::default()).check(&token(&header, &claims), at(NOW)).map(|_| ());
    assert_eq!(check(json!({ "alg": "ES256" })), Ok(()), "without a key's id, each is tried");
    for algorithm in ["none", "None", "HS256", "es256", "ES256K", ""] {
        assert_eq!(check(json!({ "alg": algorithm })), Err(TokenError::Algorithm(algorithm.into())));
    }
    for header in
        [json!({ "alg": "RS256" }), json!({ "alg": "ES384" }), json!({ "alg": "ES256", "kid": "2" })]
    {
        assert!(matches!(check(header), Err(TokenError::UnknownKey { .. })));
    }
    for header in [json!({}), json!({ "alg": "ES256", "crit": ["b64"], "b64": false }), json!([])] {
        assert!(matches!(check(header), Err(TokenError::Malformed(_))));
    }
}

#[test]
fn a_key_says_what_it_is_for() {
    let all: Value = serde_json::from_str(include_str!("keys.json")).unwrap();
    let with = |member: &str, value: Value| {
        let mut key = all["keys"][0].clone();
        key[member] = value;
        Jwks::parse(&json!({ "keys": [key] }).to_string())
    };
    let first = include_str!("signed.txt").lines().find_map(|line| line.strip_prefix("RS256 ")).unwrap();
    let check = |keys| TokenVerifier { keys, rules: TokenRules::default() }.check(first, at(NOW)).map(|_| ());
    assert_eq!(check(with("alg", json!("RS256")).unwrap()), Ok(()));
    assert!(matches!(check(with("alg", json!("PS256")).unwrap()), Err(TokenError::UnknownKey { .. })));
    assert_eq!(check(with("kid", json!(null)).unwrap()), Ok(()));
    assert!(matches!(check(with("kid", json!("new")).unwrap()), Err(TokenError::UnknownKey { .. })));
    for (member, value) in [
        ("use", json!("enc")),
        ("key_ops", json!(["encrypt"])),
        ("kty", json!("oct")),
        ("n", json!("AQAB")),
        ("n", json!("AAAA")),
        ("e", json!(null)),
    ] {
        assert!(matches!(with(member, value), Err(JwksError::NoKeys(1))), "{member}");
    }
    let odd = [json!({}), json!("key"), json!({ "kty": 5 }), json!({ "kty": "RSA", "n": ["A"], "kid": "1" })];
    let mixed: Vec<Value> = odd.iter().cloned().chain([all["keys"][0].clone()]).collect();
    assert_eq!(
        check(Jwks::parse(&json!({ "keys": mixed }).to_string()).unwrap()),
        Ok(()),
        "others are ignored"
    );
    assert!(matches!(Jwks::parse(&json!({ "keys": odd }).to_string()), Err(JwksError::NoKeys(4))));
    assert!(matches!(Jwks::parse("{}"), Err(JwksError::Malformed(_))));
    assert!(matches!(Jwks::parse(r#"{"keys":[]}"#), Err(JwksError::NoKeys(0))));
}

proptest! {
    #![proptest_config(same_every_run())]

    #[test]
    fn any_text_is_a_token_or_an_error(text in "[a-zA-Z0-9_.-]{0,60}|\\PC{0,60}") {
        prop_assert!(tokens(TokenRules::default()).check(&text, at(NOW)).is_err());
    }

    #[test]
    fn a_changed_token_is_refused(position in any::<prop::sample::Index>(), other in "[a-zA-Z0-9_.-]") {
        let mut text = token(&es256(), &json!({ "sub": "alice", "exp": NOW + 60 }));
        let position = position.index(text.len());
        prop_assume!(text[position..=position] != other);
        text.replace_range(position..=position, &other);
        prop_assert!(tokens(TokenRules::default()).check(&text, at(NOW)).is_err(), "{}", text);
    }
}
