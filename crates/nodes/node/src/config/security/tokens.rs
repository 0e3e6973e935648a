//! The identity provider of each listener.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use vltava_security::sasl::token::TokenRules;
use vltava_transport::{ClientAuth, Pem, WebOptions};

use super::{ListenerSecurity, MAPPING_RULES};
use crate::config::address::ListenerName;
use crate::config::build::ConfigBuilder;
use crate::config::names;

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const PREFIX: &str = "sasl.oauthbearer.principal.prefix";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER_WAIVER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const AUDIENCE_WAIVER: &str = "sasl.oauthbearer.allow.unverified.audience";

/// Begins the mapping rule that gives generated certificates their principal.
pub(in crate::config) const NODE_RULE_START: &str = "RULE:^CN=vltava-node$/";

/// One of these is in the URL of a discovery document (OpenID Connect, RFC 8414).
const DISCOVERY_PATHS: [&str; 2] =
    ["/.well-known/openid-configuration", "/.well-known/oauth-authorization-server"];

/// `sasl.oauthbearer.*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokensConfig {
    /// `sasl.oauthbearer.jwks.endpoint.url`: a URL, or the path of a file.
    pub keys: String,
    pub web: WebOptions,
    pub token_file: Option<PathBuf>,
    pub refresh: Duration,
    pub max_age: Duration,
    pub rules: TokenRules,
    /// Whether the discovery document at `keys` supplies the issuer.
    pub discovers_issuer: bool,
}

impl ConfigBuilder {
    /// `None` if the listener refuses tokens.
    pub(super) fn tokens(&mut self, listener: &ListenerName) -> Option<TokensConfig> {
        let proxy = self.proxy(self.name_for(listener, "sasl.oauthbearer.jwks.endpoint.proxy.url"));
        let name = |name| self.name_for(listener, name);
        let url = name(JWKS_URL);
        // One provider's token and CA are not for another.
        let is_further = self.text(JWKS_URL).is_some_and(|general| Some(general) != self.text(url));
        let of_provider = |general| Some(name(general)).filter(|set| !is_further || *set != general);
        let store = of_provider("sasl.oauthbearer.jwks.endpoint.ssl.truststore.location").and_then(|file| {
            self.store_file(file, name("sasl.oauthbearer.jwks.endpoint.ssl.truststore.password"))
        });
        let certificates = of_provider("sasl.oauthbearer.jwks.endpoint.ssl.truststore.certificates")
            .and_then(|it| self.text(it));
        let tokens = TokensConfig {
            web: WebOptions { truststore: store.or(certificates.map(Pem::Text)), proxy, keystore: None },
            token_file: of_provider("sasl.oauthbearer.jwks.endpoint.token.file").and_then(|it| self.path(it)),
            refresh: self.millis(name("sasl.oauthbearer.jwks.endpoint.refresh.ms")),
            max_age: self.millis(name("sasl.oauthbearer.jwks.max.age.ms")),
            rules: self.token_rules(listener),
            discovers_issuer: false,
            keys: self.key_source(url)?,
        };
        Some(self.require_issuer_and_audience(listener, tokens))
    }

    /// A provider may sign the tokens of other tenants and other services with the same keys.
    fn require_issuer_and_audience(&mut self, listener: &ListenerName, tokens: TokensConfig) -> TokensConfig {
        let is_waived = |waiver| self.boolean(self.name_for(listener, waiver)) == Some(true);
        let lacks_issuer = !is_waived(ISSUER_WAIVER) && tokens.rules.issuer.is_none();
        let lacks_audience = !is_waived(AUDIENCE_WAIVER) && tokens.rules.audiences.is_empty();
        let discovers_issuer = lacks_issuer && DISCOVERY_PATHS.iter().any(|path| tokens.keys.contains(path));
        let url = self.name_for(listener, JWKS_URL);
        let beside_url =
            |name: &str| if url == JWKS_URL { name.to_owned() } else { names::for_listener(listener, name) };
        for (is_missing, what, claim, name, waiver) in [
            (lacks_issuer && !discovers_issuer, "of any issuer", "iss", ISSUER, ISSUER_WAIVER),
            (lacks_audience, "that are meant for any service", "aud", AUDIENCE, AUDIENCE_WAIVER),
        ] {
            if is_missing {
                let value = claim.to_uppercase();
                let advice = format!(
                    "set `{}` with the claim `{claim}` of your tokens, or waive that check with `{}`",
                    self.assignment(&beside_url(name), &value, &value),
                    self.assignment(&beside_url(waiver), "true", true)
                );
                self.report_security_gap(
                    url,
                    format!("tokens {what} would be accepted if these keys have signed them"),
                    advice,
                );
            }
        }
        TokensConfig { discovers_issuer, ..tokens }
    }

    fn token_rules(&self, listener: &ListenerName) -> TokenRules {
        let name = |name| self.name_for(listener, name);
        let audiences = self.list(name(AUDIENCE));
        let prefixes =
            self.values.keys().filter(|name| name.ends_with(PREFIX)).filter_map(|name| self.text(name));
        TokenRules {
            audiences: audiences.into_iter().filter(|audience| !audience.is_empty()).collect(),
            issuer: self.text(name(ISSUER)).filter(|issuer| !issuer.is_empty()),
            subject_claim: self.text(name("sasl.oauthbearer.sub.claim.name")).unwrap_or_default(),
            scope_claim: self.text(name("sasl.oauthbearer.scope.claim.name")).unwrap_or_default(),
            clock_skew: Duration::from_secs(self.unsigned(name("sasl.oauthbearer.clock.skew.seconds"))),
            prefix: self.text(name(PREFIX)).unwrap_or_default(),
            foreign_prefixes: prefixes.filter(|prefix| !prefix.is_empty()).collect(),
            node_names: Vec::new(),
        }
    }

    fn key_source(&mut self, name: &'static str) -> Option<String> {
        let keys = self.text(name)?;
        match keys.split_once("://") {
            Some(("http" | "https" | "file", _)) => Some(keys),
            None if keys.starts_with("file:/") => Some(keys),
            None if !keys.is_empty() => Some(self.path(name)?.display().to_string()),
            _ => {
                let advice = "write one that begins with https://, or name a file";
                self.reject(name, format!("\"{keys}\" is not a valid JWKS address"), advice);
                None
            }
        }
    }

    /// A token whose subject looks like a distinguished name is refused. Mapping rules can shorten such a name to any text, so
    /// only a prefix then keeps tokens from naming the owners of certificates.
    pub(super) fn check_mapped_names(&mut self, listeners: &BTreeMap<ListenerName, ListenerSecurity>) {
        let maps_names = |(name, listener): &(&ListenerName, &ListenerSecurity)| {
            let rules = self.text(self.name_for(name, MAPPING_RULES)).unwrap_or_default();
            // The nodes' own name is refused in tokens anyway.
            let maps_only_nodes =
                rules.strip_prefix(NODE_RULE_START).is_some_and(|rest| !rest.contains("RULE:"));
            listener.tls.as_ref().is_some_and(|tls| tls.client_auth != ClientAuth::None)
                && rules.contains("RULE:")
                && !maps_only_nodes
        };
        let Some((mapping, _)) = listeners.iter().find(maps_names) else { return };
        let lacks_prefix = |(name, listener): (&ListenerName, &ListenerSecurity)| {
            listener.tokens.is_some() && !self.values.contains_key(self.name_for(name, PREFIX))
        };
        if listeners.iter().any(lacks_prefix) {
            let advice = format!(
                "keep them apart with `{}`, or let equal names be one user with `{}`",
                self.assignment(PREFIX, "sso:", "sso:"),
                self.assignment(PREFIX, "", "")
            );
            let problem = "a token could have the name to which these rules map a certificate";
            self.report_security_gap(self.name_for(mapping, MAPPING_RULES), problem, advice);
        }
    }

    /// Keeps one issuer from naming another's users. A prefix ends at its only colon, so none begins with another.
    pub(super) fn check_prefixes(&mut self, listeners: &BTreeMap<ListenerName, ListenerSecurity>) {
        let mut all =
            Vec::from_iter(listeners.iter().filter_map(|(name, it)| Some((name, it.tokens.as_ref()?))));
        // The general issuer comes first, so that the errors are about the further ones.
        all.sort_by_key(|(listener, _)| [JWKS_URL, ISSUER].map(|name| self.name_for(listener, name) != name));
        let mut owners = BTreeMap::new();
        for (listener, tokens) in all {
            let prefix = &tokens.rules.prefix;
            let is_name = |name: &str| vltava_model::topic_name::validate(name).is_ok();
            if !prefix.is_empty() && !prefix.strip_suffix(':').is_some_and(is_name) {
                let advice = "write letters, digits, '.', '_' or '-', and then a colon, as in \"k8s:\"";
                return self.reject(self.name_for(listener, PREFIX), "is not a valid prefix", advice);
            }
            let (owner, first) = *owners.entry(prefix).or_insert((listener, tokens));
            if first.keys != tokens.keys || first.rules.issuer != tokens.rules.issuer {
                self.reject(
                    self.name_for(listener, if first.keys == tokens.keys { ISSUER } else { JWKS_URL }),
                    format!(
                        "{listener} and {owner} have different issuers, which could name each other's users"
                    ),
                    format!(
                        "set `{}` to a prefix of its own, such as \"k8s:\"",
                        names::for_listener(listener, PREFIX)
                    ),
                );
            }
        }
    }
}
