//! SASL authentication of a new connection.

use std::time::Duration;

use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_model::ErrorCode;
use vltava_security::sasl::client::{ClientError, ClientExchange, ClientStep};
use vltava_security::sasl::{Login, Nonce};
use vltava_threads::{joined, offload};

use crate::error::excerpt;
use crate::{Connection, Error};

/// Replaces the broker's own message, which may quote the token or password that it was sent.
const REJECTED: &str = "the credentials were rejected; check the user and password, or the token";

/// Returns the session's lifetime, if it is limited.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    login: &Login,
) -> Result<Option<Duration>, Error> {
    let address = connection.address().to_owned();
    let failure = |reason: &str| Error::Authentication { address: address.clone(), reason: excerpt(reason) };
    let mechanism = login.mechanism().name();
    let handshake = connection.call(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await?;
    if handshake.error_code == ErrorCode::UnsupportedSaslMechanism.number()
        && !handshake.mechanisms.is_empty()
    {
        let enabled = handshake.mechanisms.join(", ");
        return Err(failure(&format!("{mechanism} is not enabled; set sasl.mechanism to one of {enabled}")));
    }
    if handshake.error_code != 0 {
        return Err(failure("the listener does not use SASL; check security.protocol"));
    }
    let (mut exchange, mut message) = ClientExchange::begin(login, &Nonce::new(rand::random()));
    loop {
        let response = connection.call(&SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
        if response.error_code != 0 {
            return Err(failure(REJECTED));
        }
        let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|lifetime| *lifetime > 0);
        // SCRAM's key derivation is slow by design.
        match joined(offload(move || exchange.step(&response.auth_bytes))).await {
            Ok(ClientStep::Done) => return Ok(lifetime.map(Duration::from_millis)),
            Ok(ClientStep::Continue { client, message: reply }) => {
                exchange = client;
                message = reply;
            }
            Err(ClientError::Refused(_)) => return Err(failure(REJECTED)),
            Err(error) => return Err(failure(&error.to_string())),
        }
    }
}
