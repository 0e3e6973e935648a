//! Converts the security settings of the config file for controller, broker and HTTP: certificates,
//! permissions, logins and the first user.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use vltava_access::{
    Access, AccessSettings, AuthenticatedUser, Caller, ConfiguredUsers, InvalidKeySource, ListenerAccess,
    Operation, Resource, TokenGroups, authorise, may,
};
use vltava_controller::FirstUser;
use vltava_kerberos::{Acceptor, KerberosError};
use vltava_model::ErrorCode;
use vltava_model::access::{ScramCredential, ScramMechanism};
use vltava_node::config::{Config, KerberosConfig, ListenerName, PasswordUser, SecurityConfig};
use vltava_node::http::{AccessCheck, AccessDenial, PageFilter, Peer};
use vltava_node::metrics::visible_series;
use vltava_security::acls;
use vltava_security::principal::Principal;
use vltava_security::quotas::Windows;
use vltava_security::sasl::scram::{self, ScramCredentialError};
use vltava_security::sasl::{MalformedMessage, Mechanism};

use super::certificates::{CertificateError, Certificates, UnreachableListener};
use super::issuers::Issuers;

/// An error that is found only when the files and values of a valid config are used.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    #[error("{0}")]
    Certificate(#[from] CertificateError),
    /// Other nodes with the same settings would deny this one all requests.
    #[error("nodes could not reach each other: {0}")]
    NoSuperUser(String),
    /// TLS connections between nodes with the same settings would fail.
    #[error("nodes could not reach each other: {0}")]
    Unreachable(#[from] UnreachableListener),
    #[error(
        "{0} requires client certificates, and its own has X.509 version 1, so its clients' probably do too and would be \
         refused: issue them all again as version 3, which `openssl x509 -req` does if it is given extensions by -extfile"
    )]
    Version1(ListenerName),
    #[error("GSSAPI on {0}: {1}")]
    Kerberos(ListenerName, KerberosError),
    #[error("the console: {0}")]
    Console(#[from] vltava_client::SecurityError),
    #[error("`sasl.oauthbearer.jwks.endpoint.url`: {0}")]
    Keys(#[from] InvalidKeySource),
    #[error("the identity provider's truststore: {0}")]
    ProviderTruststore(vltava_transport::TlsError),
    #[error("`first.user.password`: {0}")]
    Password(#[from] ScramCredentialError),
    #[error("`first.user.name`: {0}")]
    Name(String),
}

/// The security of one node.
pub struct Security {
    config: SecurityConfig,
    settings: AccessSettings,
    first_user: Option<FirstUser>,
    users: BTreeMap<ListenerName, ConfiguredUsers>,
    acceptors: BTreeMap<ListenerName, Arc<Acceptor>>,
    pub certificates: Certificates,
    pub issuers: Issuers,
    /// In addition to the warnings of the config file.
    pub warnings: Vec<String>,
}

impl Security {
    /// As [`Self::open`], but it is an error if nodes with these certificates can't connect to each other.
    pub fn check(config: &Config) -> Result<Self, SecurityError> {
        let security = Self::open(config)?;
        security.certificates.test_handshakes(&config.advertised)?;
        Ok(security)
    }

    /// Reads certificates and keytabs, and hashes the configured passwords, which blocks.
    pub fn open(config: &Config) -> Result<Self, SecurityError> {
        let security = config.security.clone();
        let certificates = Certificates::open(&security)?;
        // Kafka accepts such clients, and a node that refuses them all must not report that it has replaced Kafka.
        for (name, listener) in security.listeners.iter().filter(|_| config.is_translated) {
            if listener.needs_certificate() && certificates.has_version_1(name) {
                return Err(SecurityError::Version1(name.clone()));
            }
        }
        let mut warnings = match certificates
            .subject()
            .and_then(|subject| why_no_super_user(&security, &subject))
        {
            Some(reason) if !security.allow_if_no_acl => return Err(SecurityError::NoSuperUser(reason)),
            Some(reason) => vec![format!(
                "nodes can't reach each other any more once an access control list names the cluster: {reason}"
            )],
            None => Vec::new(),
        };
        warnings.extend(Certificates::unusable_authorities(&security)?);
        warnings.extend(certificates.misnamed(&config.advertised));
        let unreachable = certificates.test_handshakes(&config.advertised).err();
        warnings.extend(unreachable.map(|error| SecurityError::from(error).to_string()));
        let acceptors = open_acceptors(&security)?;
        for (name, acceptor) in &acceptors {
            let Some(address) = config.advertised.get(name) else { continue };
            warnings.extend(
                acceptor.warnings(&address.host).iter().map(|warning| format!("GSSAPI on {name}: {warning}")),
            );
        }
        let issuers = Issuers::new(&security, certificates.subject().as_deref())?;
        warnings.extend(issuers.warnings(&security).map_err(SecurityError::ProviderTruststore)?);
        let first_user = security.first_user.as_ref().filter(|_| config.roles.controller());
        let users = security
            .listeners
            .iter()
            .map(|(name, listener)| Ok((name.clone(), hash_users(&listener.users)?)));
        Ok(Self {
            users: users.collect::<Result<_, ScramCredentialError>>()?,
            acceptors,
            settings: settings(&security, &issuers),
            issuers,
            first_user: first_user.map(hash_first_user).transpose()?,
            certificates,
            warnings,
            config: security,
        })
    }

    /// Creates the permission checks. Controller and broker have one each, since each follows the metadata by
    /// itself.
    pub fn access(&self) -> Arc<Access> {
        Access::new(self.settings.clone())
    }

    /// The login settings of a listener.
    pub fn listener_access(&self, name: &ListenerName, access: &Arc<Access>) -> ListenerAccess {
        let listener = self.config.listeners.get(name);
        ListenerAccess {
            listener: name.as_str().into(),
            mechanisms: listener.map(|listener| listener.mechanisms.clone()).unwrap_or_default(),
            needs_certificate: listener.is_some_and(|listener| listener.needs_certificate()),
            users: self.users.get(name).cloned().unwrap_or_default(),
            kerberos: self.acceptors.get(name).cloned(),
            issuer: self.issuers.of(name),
            names: listener.map(|listener| listener.names.clone()).unwrap_or_default(),
            access: access.clone(),
        }
    }

    /// The user that is created with the cluster.
    pub fn first_user(&self) -> Option<FirstUser> {
        self.first_user.clone()
    }

    /// The permission check of `/metrics`; `None` if everybody may read it.
    pub fn metrics_check(&self, access: &Arc<Access>) -> Option<AccessCheck> {
        if self.config.metrics_open {
            return None;
        }
        let listener_access = ListenerAccess {
            mechanisms: self.config.metrics_mechanisms.clone(),
            ..self.listener_access(&ListenerName::Http, access)
        };
        Some(AccessCheck::new(move |peer, authorization| {
            let listener_access = listener_access.clone();
            async move {
                authorise_metrics(&listener_access, &peer, authorization.as_deref()).await.map(series_filter)
            }
        }))
    }
}

/// Authenticates the header `authorization` by an enabled mechanism.
async fn log_in(
    listener_access: &ListenerAccess,
    host: IpAddr,
    authorization: &str,
) -> Result<AuthenticatedUser, AccessDenial> {
    let is_token = authorization.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("Bearer"));
    let mechanism = if is_token { Mechanism::OAuthBearer } else { Mechanism::Plain };
    if !listener_access.mechanisms.contains(&mechanism) {
        let reason =
            MalformedMessage("its mechanism is not among listener.name.http.sasl.enabled.mechanisms");
        listener_access.audit_login(host, mechanism, Err(&reason.into()));
        return Err(AccessDenial::MechanismDisabled(mechanism.name()));
    }
    match listener_access.authenticate(host, authorization).await {
        Ok(login) => Ok(login),
        Err(refusal) if refusal.is_retriable() => Err(AccessDenial::Unavailable),
        Err(refusal) => {
            listener_access.audit_login(host, mechanism, Err(&refusal));
            Err(AccessDenial::Unauthenticated)
        }
    }
}

/// Metrics need the permission to describe the cluster.
async fn authorise_metrics(
    listener_access: &ListenerAccess,
    peer: &Peer,
    authorization: Option<&str>,
) -> Result<Caller, AccessDenial> {
    let host = peer.address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.to_canonical());
    let mut groups = None;
    let principal = match (authorization, &peer.certificate) {
        (Some(authorization), _) => {
            let user = log_in(listener_access, host, authorization).await?;
            groups = TokenGroups::of(&user.proof);
            Principal::user(&user.name)
        }
        (None, Some(subject)) => {
            listener_access.principal_of(Some(subject)).map_err(|_| AccessDenial::Unauthenticated)?
        }
        (None, None) => return Err(AccessDenial::Unauthenticated),
    };
    let caller = Caller {
        principal,
        groups,
        client_id: None,
        listener: listener_access.listener.clone(),
        host,
        connection: Caller::next_connection(),
        used_until: 0,
        open_connection: None,
        session: None,
        access: listener_access.access.clone(),
    };
    authorise(&caller, Operation::Describe, &Resource::Cluster).map_err(|refusal| match refusal.code {
        ErrorCode::ClusterAuthorizationFailed => AccessDenial::Forbidden,
        // The node has no metadata yet.
        _ => AccessDenial::Unavailable,
    })?;
    Ok(caller)
}

fn series_filter(caller: Caller) -> PageFilter {
    Box::new(move |page| {
        visible_series(&page, |kind, name| may(&caller, Operation::Describe, &Resource::named(kind, name)))
    })
}

fn open_acceptors(config: &SecurityConfig) -> Result<BTreeMap<ListenerName, Arc<Acceptor>>, SecurityError> {
    let mut acceptors = BTreeMap::new();
    for (name, listener) in &config.listeners {
        let Some(KerberosConfig { keytab, principal, rules }) = listener.kerberos.clone() else { continue };
        let acceptor = Acceptor::open(keytab, principal, rules)
            .map_err(|error| SecurityError::Kerberos(name.clone(), error))?;
        acceptors.insert(name.clone(), Arc::new(acceptor));
    }
    Ok(acceptors)
}

fn settings(config: &SecurityConfig, issuers: &Issuers) -> AccessSettings {
    AccessSettings {
        acls: acls::AuthorizerSettings {
            enabled: config.authorizer,
            super_users: config.super_users.clone(),
            allow_if_no_acl: config.allow_if_no_acl,
        },
        issuers: issuers.all.clone(),
        session_max: config.session_max,
        audit_allowed: config.audit_allowed,
        quota_windows: Windows { count: config.quota_window_count, length: config.quota_window },
    }
}

/// Why a node with this certificate would not be a super user on others with the same settings; `None` if it
/// is one.
fn why_no_super_user(config: &SecurityConfig, subject: &str) -> Option<String> {
    if !config.authorizer || config.super_users.contains(&Principal::anonymous()) {
        return None;
    }
    let for_nodes = |name: &ListenerName| matches!(name, ListenerName::Grpc | ListenerName::Controller);
    let mut listeners = config.listeners.iter().filter(|(name, _)| for_nodes(name));
    listeners.find_map(|(name, listener)| {
        match listener.names.name(subject).map(|own| Principal::user(&own)) {
            Ok(own) if config.super_users.contains(&own) => None,
            Ok(own) => Some(format!(
                "this node's certificate authenticates it as {own} at {name}, which is not in `super.users`; \
             add it there, on all nodes"
            )),
            Err(error) => Some(format!("{name} refuses this node's certificate for {subject}: {error}")),
        }
    })
}

/// Derives a user's credential for each mechanism.
fn hash(user: &PasswordUser) -> Result<Vec<ScramCredential>, ScramCredentialError> {
    // The shared salt tells the controller that these keys stand for one password.
    let salt = scram::salt(rand::random());
    let credential = |mechanism: &ScramMechanism| {
        scram::credential(*mechanism, &user.password, salt.clone(), scram::ITERATIONS)
    };
    ScramMechanism::ALL.iter().map(credential).collect()
}

fn hash_users(users: &[PasswordUser]) -> Result<ConfiguredUsers, ScramCredentialError> {
    users
        .iter()
        .map(|user| Ok((user.name.clone(), hash(user)?)))
        .collect::<Result<_, _>>()
        .map(ConfiguredUsers::new)
}

fn hash_first_user(user: &PasswordUser) -> Result<FirstUser, SecurityError> {
    let user = FirstUser { name: user.name.clone(), credentials: hash(user)? };
    user.check().map_err(|refusal| SecurityError::Name(refusal.message))?;
    Ok(user)
}

#[cfg(test)]
mod tests;
