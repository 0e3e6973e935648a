//! End-to-end tests of logins: our client and server, the standards' examples, unknown users, and tampered
//! messages.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use proptest::prelude::*;
use serde_json::json;
use vltava_model::access::ScramMechanism;

use super::client::{ClientError, ClientStep};
use super::scram::credential;
use super::testing::{UserTable, fewer_cases, passwords, token, tokens};
use super::token::{TokenError, TokenRules, TokenVerifier};
use super::*;

const NOW: u64 = 1_800_000_000;

struct Broker {
    users: UserTable,
    passwords: PasswordVerifier,
    tokens: Option<TokenVerifier>,
}

impl Broker {
    fn new(name: &str, password: &str) -> Self {
        let mut users = UserTable::default();
        for &mechanism in ScramMechanism::ALL {
            users.add(name, mechanism, password);
        }
        Self { users, passwords: passwords(), tokens: Some(tokens(TokenRules::default())) }
    }

    fn server(&self) -> ServerContext<'_, UserTable> {
        let Self { users, passwords, tokens } = self;
        let now: SystemTime = UNIX_EPOCH + Duration::from_secs(NOW);
        ServerContext { users, passwords, tokens: tokens.as_ref(), required_claim: None, now }
    }

    /// Takes the first message of a login.
    fn first(&self, mechanism: Mechanism, message: &[u8]) -> ExchangeStep {
        Exchange::begin(mechanism, Nonce::new([2; 24])).step(message, &self.server())
    }

    /// Lets a client log in. `change` sees each message on its way, the client's first one as number 0.
    fn log_in(&self, login: &Login, mut change: impl FnMut(usize, &mut Vec<u8>)) -> Result<String, String> {
        let (mut client, mut message) = ClientExchange::begin(login, &Nonce::new([1; 24]));
        let mut exchange = Exchange::begin(login.mechanism(), Nonce::new([2; 24]));
        for number in (0..).step_by(2) {
            change(number, &mut message);
            let (mut response, next) = match exchange.step(&message, &self.server()) {
                ExchangeStep::Continue { exchange, response } => (response, Ok(exchange)),
                ExchangeStep::Done { name, response, .. } => (response, Err(name)),
                ExchangeStep::Refused(refusal) => return Err(refusal.to_string()),
            };
            change(number + 1, &mut response);
            match (client.step(&response).map_err(|error| error.to_string())?, next) {
                (ClientStep::Continue { client: waits, message: answer }, Ok(next_state)) => {
                    (client, message, exchange) = (waits, answer, next_state);
                }
                (ClientStep::Done, Err(name)) => return Ok(name),
                (step, _) => return Err(format!("client and server do not end together: {step:?}")),
            }
        }
        unreachable!("a login ends")
    }
}

fn logins(name: &str, password: &str) -> [Login; 3] {
    [
        Login::plain(name, password).unwrap(),
        Login::scram(ScramMechanism::Sha256, name, password).unwrap(),
        Login::scram(ScramMechanism::Sha512, name, password).unwrap(),
    ]
}

/// RFC 7677's example; for SHA-512 there is none, so another implementation made it of the same inputs.
#[test]
fn the_example_of_rfc_7677_comes_out_on_both_sides() {
    let examples = [
        (
            ScramMechanism::Sha256,
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
        (
            ScramMechanism::Sha512,
            "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
            "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
        ),
    ];
    for (mechanism, proof, signature) in examples {
        let mut broker = Broker::new("somebody", "else");
        let salt = Bytes::from(BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap());
        broker.users.insert("user", credential(mechanism, "pencil", salt, 4096).unwrap());

        let login = Login::scram(mechanism, "user", "pencil").unwrap();
        let (client, first) = ClientExchange::begin(&login, &Nonce::literal("rOprNGfwEbeRWgbNEkqO"));
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let exchange = Exchange::begin(login.mechanism(), Nonce::literal("%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"));
        let ExchangeStep::Continue { exchange, response } = exchange.step(&first, &broker.server()) else {
            panic!()
        };
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let expected = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        assert_eq!(String::from_utf8_lossy(&response), expected);
        let Ok(ClientStep::Continue { client, message }) = client.step(&response) else { panic!() };
        assert_eq!(String::from_utf8_lossy(&message), format!("c=biws,r={nonce},p={proof}"));
        let ExchangeStep::Done { name, response, session_lifetime, .. } =
            exchange.step(&message, &broker.server())
        else {
            panic!()
        };
        assert_eq!((name.as_str(), session_lifetime), ("user", None));
        assert_eq!(String::from_utf8_lossy(&response), format!("v={signature}"));
        assert!(matches!(client.step(&response), Ok(ClientStep::Done)));
    }
}

#[test]
fn one_changed_bit_in_any_message_ends_a_login() {
    let broker = Broker::new("alice", "secret");
    let [_, login, _] = logins("alice", "secret");
    let mut lengths = [0; 4];
    assert!(broker.log_in(&login, |number, message| lengths[number] = message.len()).is_ok());
    for (changed, length) in lengths.into_iter().enumerate() {
        for position in 0..length {
            let end = broker.log_in(&login, |number, message| {
                if number == changed {
                    message[position] ^= 1;
                }
            });
            assert!(end.is_err(), "message {changed}, byte {position}");
        }
    }
}

#[test]
fn a_proof_is_good_once() {
    let broker = Broker::new("alice", "secret");
    let [_, login, _] = logins("alice", "secret");
    let mut captured = Vec::new();
    assert!(broker.log_in(&login, |_, message| captured.push(message.clone())).is_ok());
    let exchange = Exchange::begin(login.mechanism(), Nonce::new([3; 24]));
    let ExchangeStep::Continue { exchange, .. } = exchange.step(&captured[0], &broker.server()) else {
        panic!()
    };
    assert!(matches!(
        exchange.step(&captured[2], &broker.server()),
        ExchangeStep::Refused(LoginFailure::Malformed(_))
    ));
}

#[test]
fn a_client_cannot_tell_which_users_exist() {
    let broker = Broker::new("alice", "secret");
    for &mechanism in ScramMechanism::ALL {
        let challenge = |name: &str| {
            let message = format!("n,,n={name},r=stranger");
            match broker.first(Mechanism::Scram(mechanism), message.as_bytes()) {
                ExchangeStep::Continue { response, .. } => String::from_utf8(response).unwrap(),
                step => panic!("{step:?}"),
            }
        };
        let alice = challenge("alice");
        let eve = challenge("eve");
        assert_eq!(eve, challenge("eve"), "as a real one, it stays");
        let shape = |text: &str| {
            let parts: Vec<&str> = text.split(',').collect();
            let salt = BASE64.decode(&parts[1][2..]).unwrap();
            assert!((20..=26).contains(&salt.len()) && salt.iter().all(u8::is_ascii_alphanumeric), "{text}");
            (parts[0].to_owned(), parts[2].to_owned(), parts.len())
        };
        assert_eq!(shape(&alice), shape(&eve));
    }
    for wrong in logins("alice", "guess") {
        assert_eq!(broker.log_in(&wrong, |_, _| {}), Err("wrong password of user \"alice\"".into()));
    }
    for unknown in logins("eve", "guess") {
        assert!(broker.log_in(&unknown, |_, _| {}).unwrap_err().starts_with("unknown user \"eve\""));
    }
}

#[test]
fn equal_salts_for_both_mechanisms_do_not_show_who_exists() {
    let (verifier, users) =
        (PasswordVerifier::new(b"secret", &[0; 32]), Broker::new("alice", "secret").users);
    let has_one_salt = |name: &String| {
        let salt = |mechanism| verifier.find(&users, name, mechanism).credential.salt;
        salt(ScramMechanism::Sha256) == salt(ScramMechanism::Sha512)
    };
    let count = (0..100).map(|number| format!("user-{number}")).filter(has_one_salt).count();
    assert!((30..70).contains(&count), "{count}");
}

#[test]
fn a_server_without_the_credential_is_detected() {
    let mut broker = Broker::new("alice", "secret");
    let mut forged = broker.users.credential("alice", ScramMechanism::Sha256).unwrap();
    forged.keys.server = Bytes::from(vec![0; 32]);
    broker.users.insert("alice", forged);
    let [_, login, _] = logins("alice", "secret");
    assert_eq!(broker.log_in(&login, |_, _| {}), Err(ClientError::Impostor.to_string()));
}

#[test]
fn a_client_refuses_challenges_that_weaken_it() {
    let [_, login, _] = logins("alice", "secret");
    let answer = |challenge: String| {
        let (client, _) = ClientExchange::begin(&login, &Nonce::literal("client"));
        client.step(challenge.as_bytes()).map(|_| ())
    };
    assert_eq!(answer("r=clientserver,s=c2FsdA==,i=4096".into()), Ok(()));
    for iterations in [1, 4095, 100_001, u32::MAX] {
        let weak = answer(format!("r=clientserver,s=c2FsdA==,i={iterations}"));
        assert_eq!(weak, Err(ClientError::Iterations(iterations)));
    }
    for nonce in ["client", "server", "clienserver"] {
        let other = answer(format!("r={nonce},s=c2FsdA==,i=4096"));
        assert!(matches!(other, Err(ClientError::Malformed(_))), "{nonce}");
    }
}

#[test]
fn nobody_acts_as_somebody_else() {
    let broker = Broker::new("alice", "secret");
    let good = token(&json!({ "alg": "ES256" }), &json!({ "sub": "alice", "exp": NOW + 60 }));
    for (wanted, admitted) in [("alice", true), ("bob", false)] {
        let plain = broker.first(Mechanism::Plain, format!("{wanted}\0alice\0secret").as_bytes());
        assert_eq!(matches!(plain, ExchangeStep::Done { .. }), admitted, "{plain:?}");
        let first = format!("n,a={wanted},n=alice,r=nonce");
        let scram = broker.first(Mechanism::Scram(ScramMechanism::Sha256), first.as_bytes());
        assert_eq!(matches!(scram, ExchangeStep::Continue { .. }), admitted, "{scram:?}");
        let first = format!("n,a={wanted},\x01auth=Bearer {good}\x01\x01");
        let bearer = broker.first(Mechanism::OAuthBearer, first.as_bytes());
        assert_eq!(matches!(bearer, ExchangeStep::Done { .. }), admitted, "{bearer:?}");
    }
}

#[test]
fn a_token_lets_in_for_as_long_as_it_is_good() {
    let broker = Broker::new("alice", "secret");
    let log_in = |end: u64| {
        let token = token(&json!({ "alg": "ES256" }), &json!({ "sub": "carol", "exp": end }));
        let (_, first) = ClientExchange::begin(&Login::token(&token).unwrap(), &Nonce::new([0; 24]));
        match broker.first(Mechanism::OAuthBearer, &first) {
            ExchangeStep::Done { name, response, session_lifetime, .. } => {
                assert_eq!((name.as_str(), response.len()), ("carol", 0));
                session_lifetime
            }
            step => panic!("{step:?}"),
        }
    };
    assert_eq!(log_in(NOW + 60), Some(Duration::from_secs(60)));
    assert_eq!(log_in(NOW - 10), Some(Duration::from_secs(1)), "within the skew, and never zero");
}

#[test]
fn a_refused_token_gets_an_error_and_then_the_end() {
    let mut broker = Broker::new("alice", "secret");
    let expired = token(&json!({ "alg": "ES256" }), &json!({ "sub": "alice", "exp": NOW - 60 }));
    let login = Login::token(&expired).unwrap();
    let mut captured = Vec::new();
    let end = broker.log_in(&login, |_, message| captured.push(message.clone()));
    assert_eq!(end, Err(LoginFailure::Token(TokenError::Expired(60)).to_string()));
    assert_eq!(captured[1..], [br#"{"status":"invalid_token"}"#.to_vec(), b"\x01".to_vec()]);

    broker.tokens = None;
    assert_eq!(broker.log_in(&login, |_, _| {}), Err(LoginFailure::NoTokens.to_string()));
}

#[test]
fn a_client_sends_long_credentials_and_extensions() {
    let first_message = |login: Login| ClientExchange::begin(&login, &Nonce::new([0; 24])).1;
    let long = "x".repeat(3_200);
    assert_eq!(first_message(Login::plain(&long, &long).unwrap()), format!("\0{long}\0{long}").as_bytes());
    let token =
        |key: &str, value: &str| Login::token_with_extensions("t", [(key.into(), value.into())].into());
    assert_eq!(first_message(token("pool", "p-1").unwrap()), b"n,,\x01auth=Bearer t\x01pool=p-1\x01\x01");
    assert!(token("auth", "a").is_err() && token("a=", "b").is_err() && token("a", "b\x01c=d").is_err());
}

#[test]
fn secrets_are_not_shown() {
    let [plain, scram, _] = logins("alice", "secret");
    let token = Login::token("secret").unwrap();
    for login in [plain, scram, token] {
        let (client, _) = ClientExchange::begin(&login, &Nonce::new([0; 24]));
        let shown = format!("{login:?} {client:?}");
        assert!(!shown.contains("secret"), "{shown}");
    }
}

/// Random bytes, and strings that resemble valid messages.
fn message() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..80),
        "[nycarsipvem=,+/0-9\0\x01 ]{0,60}".prop_map(String::into_bytes),
        "n,(a=[ab]{0,2})?,n=[a=,23CD]{0,4},r=[a-c]{0,3}(,[xm]=y?)?".prop_map(String::into_bytes),
        "r=[a-c]{0,3},s=[a-z]{0,4},i=[0-9]{0,4}|c=(biws)?,r=[a-c]{0,3},p=[a-z]{0,4}"
            .prop_map(String::into_bytes),
    ]
}

proptest! {
    #![proptest_config(fewer_cases())]

    #[test]
    fn client_and_server_agree_on_any_name_and_password(
        name in "[^\0]{1,12}|[=,]{1,5}",
        password in "[^\0]{1,12}",
        other in "[^\0]{1,12}",
    ) {
        prop_assume!(password != other);
        let broker = Broker::new(&name, &password);
        for login in logins(&name, &password) {
            prop_assert_eq!(broker.log_in(&login, |_, _| {}), Ok(name.clone()));
            prop_assert_eq!(broker.log_in(&login, |_, _| {}), Ok(name.clone()), "again, with what is remembered");
        }
        for login in logins(&name, &other) {
            let end = broker.log_in(&login, |_, _| {});
            prop_assert!(end.is_err());
        }
    }

    #[test]
    fn no_bytes_log_anybody_in_or_stop_a_server(messages in prop::collection::vec(message(), 1..3)) {
        let broker = Broker::new("alice", "secret");
        for &mechanism in Mechanism::ALL {
            let mut exchange = Exchange::begin(mechanism, Nonce::new([2; 24]));
            for message in &messages {
                match exchange.step(message, &broker.server()) {
                    ExchangeStep::Continue { exchange: next_state, .. } => exchange = next_state,
                    ExchangeStep::Refused(refusal) => {
                        prop_assert!(!refusal.to_string().is_empty());
                        break;
                    }
                    ExchangeStep::Done { name, .. } => return Err(TestCaseError::fail(format!("{name} is let in"))),
                }
            }
        }
    }

    #[test]
    fn no_bytes_stop_a_client(messages in prop::collection::vec(message(), 1..3)) {
        for login in logins("alice", "secret") {
            let (mut client, _) = ClientExchange::begin(&login, &Nonce::literal("a"));
            for message in &messages {
                match client.step(message) {
                    Ok(ClientStep::Continue { client: next_state, .. }) => client = next_state,
                    Ok(ClientStep::Done) => {
                        let proven = matches!(login.mechanism(), Mechanism::Scram(_));
                        prop_assert!(!proven, "a server was believed without a signature");
                        break;
                    }
                    Err(_) => break,
                }
            }
        }
    }
}
