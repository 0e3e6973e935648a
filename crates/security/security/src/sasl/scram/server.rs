//! The server's side: sends a challenge for a name, then checks the proof.

use vltava_model::access::ScramMechanism;

use super::Nonce;
use super::keys::{Hash, is_proof};
use super::messages::{ClientFinal, ClientFirst, ServerFinal, ServerFirst, signed, text};
use crate::sasl::MalformedMessage;
use crate::sasl::exchange::{ExchangeStep, LoginFailure, PasswordId, Proof, Users, may_act_as};
use crate::sasl::passwords::{CredentialLookup, PasswordVerifier};

/// A server that has sent its challenge.
#[derive(Debug)]
pub(in crate::sasl) struct AwaitingProof {
    name: String,
    user: CredentialLookup,
    header: String,
    client_first_bare: String,
    server_first: String,
    nonce: String,
}

/// Processes the client's first message.
pub(in crate::sasl) fn challenge(
    mechanism: ScramMechanism,
    nonce: &Nonce,
    message: &[u8],
    users: &impl Users,
    passwords: &PasswordVerifier,
) -> Result<(AwaitingProof, Vec<u8>), LoginFailure> {
    let first = ClientFirst::parse(text(message)?)?;
    may_act_as(&first.name, first.authorisation_id.as_deref())?;
    let user = passwords.find(users, &first.name, mechanism);
    let server_first =
        ServerFirst::write(first.nonce, &nonce.0, &user.credential.salt, user.credential.iterations);
    let response = server_first.clone().into_bytes();
    let challenged = AwaitingProof {
        user,
        header: first.header.into(),
        client_first_bare: first.bare.into(),
        server_first,
        nonce: [first.nonce, &nonce.0].concat(),
        name: first.name,
    };
    Ok((challenged, response))
}

impl AwaitingProof {
    /// Processes the client's last message.
    pub fn finish(self, message: &[u8]) -> Result<ExchangeStep, LoginFailure> {
        let last = ClientFinal::parse(text(message)?)?;
        if last.header != self.header.as_bytes() {
            return Err(MalformedMessage("its header is not that of the first message").into());
        }
        // Up to version 2.6.0, librdkafka repeats its own part of the nonce. The server's part is still
        // there, and the proof covers everything.
        let repeated = last.nonce.strip_suffix(&*self.nonce);
        if repeated.is_none_or(|part| !self.nonce.starts_with(part)) {
            return Err(MalformedMessage("the nonce is not this exchange's").into());
        }
        let credential = &self.user.credential;
        let hash = Hash::of(credential.mechanism);
        let exchange = signed(&self.client_first_bare, &self.server_first, last.without_proof);
        let keys = self.user.admit(|stored| is_proof(hash, stored, &exchange, &last.proof), &self.name)?;
        let signature = hash.sign(&keys.server, exchange.as_bytes());
        Ok(ExchangeStep::Done {
            response: ServerFinal::write(signature.as_ref()).into_bytes(),
            session_lifetime: None,
            proof: Proof::Password(PasswordId::of(keys)),
            name: self.name,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::{SaltedPassword, prove};
    use super::*;
    use crate::sasl::testing::{UserTable, passwords};

    #[test]
    fn a_client_may_repeat_its_part_of_the_nonce_but_not_change_the_servers() {
        let mechanism = ScramMechanism::Sha256;
        let first = "n=alice,r=client";
        let mut users = UserTable::default();
        users.add("alice", mechanism, "secret");
        let gets_in = |nonce: &str| {
            let message = ["n,,", first].concat();
            let server = Nonce::literal("server");
            let (challenged, response) =
                challenge(mechanism, &server, message.as_bytes(), &users, &passwords()).unwrap();
            let response = text(&response).unwrap();
            let ServerFirst { salt, iterations, .. } = ServerFirst::parse(response).unwrap();
            let keys = SaltedPassword::derive(Hash::of(mechanism), "secret", &salt, iterations).keys();
            let last = ClientFinal::write("n,,", nonce);
            let proof = prove(Hash::of(mechanism), &keys, &signed(first, response, &last));
            challenged.finish(ClientFinal::with_proof(&last, &proof).as_bytes()).is_ok()
        };
        assert!(gets_in("clientserver") && gets_in("clientclientserver"));
        for other in ["client", "server", "clientclient", "otherclientserver", "clientserver2"] {
            assert!(!gets_in(other), "{other}");
        }
    }
}
