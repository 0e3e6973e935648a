//! Authentication: SASL messages from unauthenticated peers, and a token issuer's claims and key sets.
//!
//! Input: a selector byte (`0` to `3` a mechanism, `c` claims, `k` a key set, `t` a token), then text; for a
//! mechanism, one message per line.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use vltava_model::access::{ScramCredential, ScramKeys, ScramMechanism};
use vltava_security::sasl::client::ClientStep;
use vltava_security::sasl::jwks::Jwks;
use vltava_security::sasl::token::{TokenRules, TokenVerifier};
use vltava_security::sasl::{
    ClientExchange, Exchange, ExchangeStep, Login, Mechanism, Nonce, PasswordVerifier, ServerContext, Users,
};

/// The key of RFC 7515's example for ES256, whose private part is published with it.
const X: &str = "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU";
const Y: &str = "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0";
const PRIVATE: &str = "jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI";

const NOW: Duration = Duration::from_secs(1_800_000_000);

/// The only user. No password matches her credential.
struct Alice;

impl Users for Alice {
    fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        let length = match mechanism {
            ScramMechanism::Sha256 => 32,
            ScramMechanism::Sha512 => 64,
        };
        (name == "alice").then(|| ScramCredential {
            mechanism,
            salt: vec![1].into(),
            iterations: 1,
            keys: ScramKeys { stored: vec![2; length].into(), server: vec![3; length].into() },
            old: None,
        })
    }
}

pub(super) fn run(input: &[u8]) {
    let Some((choice, rest)) = input.split_first() else { return };
    match choice {
        b'0'..=b'3' => log_in(Mechanism::ALL[usize::from(choice - b'0')], rest),
        b'c' => check(&sign(rest)),
        b'k' => {
            if let Ok(text) = std::str::from_utf8(rest)
                && let Ok(keys) = Jwks::parse(text)
            {
                let tokens = TokenVerifier { keys, rules: TokenRules::default() };
                assert!(tokens.check("e30.e30.e30", now()).is_err(), "nobody signed it");
            }
        }
        b't' => {
            if let Ok(text) = std::str::from_utf8(rest) {
                check(text);
            }
        }
        _ => {}
    }
}

/// Sends the lines to a server, and to a client as if a server had sent them.
fn log_in(mechanism: Mechanism, lines: &[u8]) {
    let passwords = PasswordVerifier::new(b"cluster", &[0; 32]);
    let tokens = tokens();
    let server = ServerContext {
        users: &Alice,
        passwords: &passwords,
        tokens: Some(&tokens),
        required_claim: None,
        now: now(),
    };
    let mut waiting = Some(Exchange::begin(mechanism, Nonce::new([1; 24])));
    for line in lines.split(|byte| *byte == b'\n') {
        let Some(exchange) = waiting.take() else { break };
        match exchange.step(line, &server) {
            ExchangeStep::Continue { exchange, .. } => waiting = Some(exchange),
            ExchangeStep::Refused(refusal) => assert!(!refusal.to_string().is_empty()),
            ExchangeStep::Done { name, session_lifetime, .. } => {
                assert!(
                    mechanism == Mechanism::OAuthBearer && session_lifetime.is_some(),
                    "{name} has no password"
                );
            }
        }
    }

    let login = match mechanism {
        Mechanism::Plain => Login::plain("alice", "secret"),
        Mechanism::Scram(mechanism) => Login::scram(mechanism, "alice", "secret"),
        Mechanism::OAuthBearer => Login::token("a.b.c"),
        Mechanism::Gssapi => return,
    };
    let Ok(login) = login else { return };
    let mut waiting = Some(ClientExchange::begin(&login, &Nonce::new([0; 24])).0);
    for line in lines.split(|byte| *byte == b'\n') {
        let Some(client) = waiting.take() else { break };
        if let Ok(ClientStep::Continue { client, .. }) = client.step(line) {
            waiting = Some(client);
        }
    }
}

/// Verifies a token; an accepted one has a subject and has not expired.
fn check(token: &str) {
    match tokens().check(token, now()) {
        Ok(token) => assert!(!token.subject.is_empty() && token.expires + Duration::from_secs(30) > now()),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Signs claims, so that the code after the signature check is reached.
fn sign(claims: &[u8]) -> String {
    let decode = |text| BASE64.decode(text).expect("a constant");
    let public = [vec![4], decode(X), decode(Y)].concat();
    let random = SystemRandom::new();
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let key = EcdsaKeyPair::from_private_key_and_public_key(algorithm, &decode(PRIVATE), &public, &random)
        .expect("a constant");
    let signed = format!("{}.{}", BASE64.encode(r#"{"alg":"ES256"}"#), BASE64.encode(claims));
    let signature = key.sign(&random, signed.as_bytes()).expect("the system has random numbers");
    format!("{signed}.{}", BASE64.encode(signature))
}

fn tokens() -> TokenVerifier {
    let keys = format!(r#"{{"keys":[{{"kty":"EC","crv":"P-256","x":"{X}","y":"{Y}"}}]}}"#);
    TokenVerifier { keys: Jwks::parse(&keys).expect("a constant"), rules: TokenRules::default() }
}

fn now() -> SystemTime {
    UNIX_EPOCH + NOW
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let keys = format!(
        r#"k{{"keys":[{{"kty":"EC","crv":"P-256","kid":"1","use":"sig","alg":"ES256","x":"{X}","y":"{Y}"}}]}}"#
    );
    let good = sign(br#"{"sub":"alice","exp":1900000000}"#);
    // The server's nonce is the same at each run.
    let nonce = base64::engine::general_purpose::STANDARD.encode([1; 24]);
    let own = base64::engine::general_purpose::STANDARD.encode([0; 24]);
    [
        "0\0alice\0secret".into(),
        "0bob\0alice\0secret".into(),
        format!("1n,,n=alice,r=x\nc=biws,r=x{nonce},p=MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI="),
        format!("2n,a=al=2Cice,n=al=2Cice,r=x,y=z\nc=biws,r=x{nonce},p=MTIz"),
        format!("1r={own}x,s=c2FsdA==,i=4096\nv=MTIz"),
        format!("3n,,\x01auth=Bearer {good}\x01host=x\x01\x01"),
        "3n,,\x01auth=Bearer a.b.c\x01\x01\n\x01".into(),
        format!("t{good}"),
        keys,
        r#"c{"sub":"alice","exp":1900000000,"nbf":1.5,"iat":0,"aud":["x"],"iss":"y","scope":"a b"}"#.into(),
    ]
    .map(String::into_bytes)
    .into()
}
