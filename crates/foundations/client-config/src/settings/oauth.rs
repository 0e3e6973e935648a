//! The properties of OAUTHBEARER, by Java's names and by librdkafka's.

use std::collections::BTreeMap;

use vltava_transport::{Pem, StorePasswords, WebOptions};

use super::{Settings, TOKEN};
use crate::{InvalidProperty, OAuthClient, Sasl, TokenSource, jaas};

const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const ID: &str = "sasl.oauthbearer.client.credentials.client.id";
pub(super) const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const PROXY: &str = "sasl.oauthbearer.token.endpoint.proxy.url";

impl Settings<'_> {
    pub(super) fn token(&self, module: Option<&jaas::LoginModule>) -> Result<Sasl, InvalidProperty> {
        let mut extensions = BTreeMap::new();
        for pair in self.get(EXTENSIONS).into_iter().flat_map(|list| list.split_terminator(',')) {
            let (name, value) = pair
                .split_once('=')
                .ok_or_else(|| self.invalid(EXTENSIONS, "write it as name=value,name=value"))?;
            extensions.insert(name.trim().to_owned(), value.trim().to_owned());
        }
        for (option, value) in module.into_iter().flat_map(|module| &module.options) {
            extensions.extend(option.strip_prefix("extension_").map(|name| (name.to_owned(), value.clone())));
        }
        let url = self.get(TOKEN).ok_or_else(|| {
            self.invalid(TOKEN, "set it to the identity provider's token endpoint, or to a token's file, as in file:///run/token")
        })?;
        let source = match url.strip_prefix("file:") {
            Some(path) => TokenSource::File(self.base.join(path.strip_prefix("//").unwrap_or(path))),
            None => TokenSource::Provider(Box::new(self.oauth_client(url, module)?)),
        };
        Ok(Sasl::Token { source, extensions })
    }

    fn oauth_client(
        &self,
        url: &str,
        module: Option<&jaas::LoginModule>,
    ) -> Result<OAuthClient, InvalidProperty> {
        let option = |name: &str| module.and_then(|module| module.options.get(name)).cloned();
        let property = |name: &str| self.get(name).map(str::to_owned);
        let required = |name: &str, librdkafka_name: &str, jaas_name: &str| {
            let value = property(name).or(property(librdkafka_name)).or(option(jaas_name));
            value.ok_or_else(|| {
                self.invalid(TOKEN, format!("it needs {name}, or {jaas_name} in sasl.jaas.config"))
            })
        };
        // As in Java, the brokers' stores do not apply to the provider.
        let store = |kind: &str| {
            let passwords = StorePasswords {
                store: option(&format!("ssl.{kind}.password")),
                key: option("ssl.key.password").filter(|_| kind == "keystore"),
            };
            Some(Pem::file(self.base.join(option(&format!("ssl.{kind}.location"))?), passwords))
        };
        let certificates = option("ssl.truststore.certificates").or(property("https.ca.pem")).map(Pem::Text);
        let web = WebOptions {
            truststore: store("truststore").or(certificates).or(self.ca_location("https.ca.location")?),
            keystore: store("keystore"),
            proxy: self.get(PROXY).map(str::parse).transpose().map_err(|error| self.invalid(PROXY, error))?,
        };
        Ok(OAuthClient {
            url: url.parse().map_err(|error| self.invalid(TOKEN, error))?,
            id: required(ID, "sasl.oauthbearer.client.id", "clientId")?,
            secret: required(SECRET, "sasl.oauthbearer.client.secret", "clientSecret")?,
            scope: property("sasl.oauthbearer.scope").or(option("scope")),
            audience: option("audience"),
            is_header_encoded: self
                .get("sasl.oauthbearer.header.urlencode")
                .is_some_and(|it| it.eq_ignore_ascii_case("true")),
            web,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_read_in_all_three_forms_and_has_its_own_truststore() {
        let shared = "sasl.oauthbearer.scope=c\nhttps.ca.location=id.pem";
        for lines in [
            "sasl.jaas.config=OAuthBearerLoginModule required clientId=a clientSecret=b scope=c ssl.truststore.location='id.pem';".to_owned(),
            format!("{ID}=a\n{SECRET}=b\n{shared}"),
            format!("sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=b\n{shared}"),
        ] {
            let text = format!(
                "security.protocol=SASL_SSL\nssl.truststore.location=ca.pem\nsasl.mechanism=OAUTHBEARER\n{TOKEN}=https://id/token\n{lines}"
            );
            let sasl = crate::read_security(&text, "/etc".as_ref()).unwrap().sasl;
            let Some(Sasl::Token { source: TokenSource::Provider(client), .. }) = sasl else { panic!("{lines}") };
            assert_eq!([client.id, client.secret, client.scope.unwrap()], ["a", "b", "c"]);
            assert_eq!(client.web.truststore, Some(Pem::File("/etc/id.pem".into())));
        }
    }
}
