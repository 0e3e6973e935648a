//! Authentication of gRPC calls: a layer around all services of a listener determines the [`Caller`] before a
//! service sees the call.
//!
//! A client authenticates by the metadata `authorization` in each call, or by the certificate of its
//! connection. Both are checked once per call. A stream ends with its [`Caller::session`], which
//! [`ListenerAccess::reauthenticate`] continues.
//!
//! A broker that forwards a call to a controller names the original caller in the metadata, with
//! [`on_behalf`]; [`original_caller`] reads it.

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::SystemTime;

use tokio::time::Instant;
use tonic::codegen::http::header::{AUTHORIZATION, USER_AGENT};
use tonic::codegen::http::{self, HeaderValue};
use tonic::metadata::{Binary, MetadataValue};
use tonic::{Request, Status};
use tower_layer::Layer;
use tower_service::Service;
use vltava_model::{ErrorCode, Refusal};
use vltava_security::principal::Principal;
use vltava_security::sasl::Mechanism;
use vltava_transport::{BROWSER_HOST, PeerInfo};

use crate::caller::UNKNOWN_HOST;
use crate::listener_access::anonymous;
use crate::logins::mechanism_of;
use crate::{
    Access, AuthenticatedUser, Caller, ListenerAccess, Operation, Resource, TokenGroups, authorise, may,
};

/// The metadata with the principal for whom a broker calls a controller. Trusted only from callers with the
/// permission for cluster actions.
pub const ON_BEHALF: &str = "vltava-on-behalf-bin";
/// The metadata with the address of that caller.
const ON_BEHALF_HOST: &str = "vltava-on-behalf-host";
/// The metadata with the client id of that caller.
const ON_BEHALF_CLIENT: &str = "vltava-on-behalf-client-bin";
/// The metadata with the groups in the token of that caller.
const ON_BEHALF_GROUPS: &str = "vltava-on-behalf-groups-bin";

/// The length to which client ids are cut, which is enough to tell clients apart in quotas. Too much metadata
/// would make the call fail.
const CLIENT_ID_MAX: usize = 256;

/// The start of the user agent by which a broker tells another one what it is.
pub const BROKER_USER_AGENT: &str = "vltava-broker";

/// These calls need no login, because they are for systems that start and stop nodes.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// The layer for tonic's `Server::builder().layer(…)`.
#[derive(Clone, Debug)]
pub struct AuthenticationLayer(Arc<ListenerAccess>);

impl AuthenticationLayer {
    pub fn new(listener_access: ListenerAccess) -> Self {
        Self(Arc::new(listener_access))
    }
}

impl<S> Layer<S> for AuthenticationLayer {
    type Service = AuthenticationService<S>;

    fn layer(&self, inner: S) -> AuthenticationService<S> {
        AuthenticationService { listener_access: self.0.clone(), inner }
    }
}

/// The services behind an [`AuthenticationLayer`].
#[derive(Clone, Debug)]
pub struct AuthenticationService<S> {
    listener_access: Arc<ListenerAccess>,
    inner: S,
}

impl<S, A, B> Service<http::Request<A>> for AuthenticationService<S>
where
    S: Service<http::Request<A>, Response = http::Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    A: Send + 'static,
    B: Default + Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<A>) -> Self::Future {
        if request.uri().path().starts_with(HEALTH) {
            return Box::pin(self.inner.call(request));
        }
        let refuse =
            |status: Status| -> Self::Future { Box::pin(std::future::ready(Ok(status.into_http()))) };
        let peer = request.extensions().get::<PeerInfo>();
        let host =
            peer.and_then(PeerInfo::address).map_or(UNKNOWN_HOST, |address| address.ip().to_canonical());
        let certificate = peer.and_then(PeerInfo::certificate);
        let host = match request.headers().get(BROWSER_HOST) {
            None => host,
            Some(browser) => match self.listener_access.browser_host(browser, certificate.as_deref(), host) {
                Ok(browser) if request.headers().contains_key(AUTHORIZATION) => browser,
                Ok(_) => {
                    return refuse(Status::unauthenticated("a call for a browser needs its user's login"));
                }
                Err(status) => return refuse(status),
            },
        };
        // Removed so that no service can leak it. If nobody has to log in and nothing is refused, it is
        // ignored, as in release 0.1.0.
        let authorization =
            request.headers_mut().remove(AUTHORIZATION).filter(|_| self.listener_access.needs_identity());
        let Some(authorization) = authorization else {
            return match self.listener_access.principal_without_login(certificate.as_deref()) {
                Ok(principal) => {
                    attach(self.listener_access.caller(principal, host), &mut request);
                    Box::pin(self.inner.call(request))
                }
                Err(status) => refuse(status),
            };
        };
        // The service that is ready has to take the call, not its clone.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let listener_access = self.listener_access.clone();
        Box::pin(async move {
            match listener_access.log_in(&authorization, host).await {
                Ok(caller) => {
                    attach(caller, &mut request);
                    inner.call(request).await
                }
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

/// Adds the caller to its call, and shows it as the user of its connection. gRPC has no client id: the user
/// agent stands for it there.
fn attach<A>(mut caller: Caller, request: &mut http::Request<A>) {
    caller.open_connection = request.extensions().get().and_then(PeerInfo::open_connection).cloned();
    if let Some(connection) = &caller.open_connection {
        let agent =
            request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        // Anybody can send that user agent.
        let is_broker = agent.starts_with(BROKER_USER_AGENT)
            && may(&caller, Operation::ClusterAction, &Resource::Cluster);
        connection.identify(caller.principal.as_str(), agent, is_broker);
    }
    request.extensions_mut().insert(caller);
}

impl ListenerAccess {
    /// Whether the identity of callers makes a difference.
    pub(crate) fn needs_identity(&self) -> bool {
        self.needs_login() || self.access.is_enabled()
    }

    pub(crate) fn caller(&self, principal: Principal, host: IpAddr) -> Caller {
        Caller {
            principal,
            client_id: None,
            listener: self.listener.clone(),
            host,
            connection: 0,
            used_until: 0,
            open_connection: None,
            groups: None,
            session: None,
            access: self.access.clone(),
        }
    }

    /// The address of the browser for which a node's console calls. Only a node is believed.
    fn browser_host(
        &self,
        browser: &HeaderValue,
        certificate: Option<&str>,
        host: IpAddr,
    ) -> Result<IpAddr, Status> {
        let sender = self.caller(self.principal_without_login(certificate)?, host);
        if !may(&sender, Operation::ClusterAction, &Resource::Cluster) {
            return Err(Status::permission_denied(format!(
                "only a node may send the metadata `{BROWSER_HOST}`"
            )));
        }
        if self.needs_certificate {
            let reason = "requires client certificates, which the console cannot present for its users";
            return Err(Status::permission_denied(format!("listener {} {reason}", self.listener)));
        }
        let address = browser.to_str().ok().and_then(|text| text.parse::<IpAddr>().ok());
        address
            .map(|it| it.to_canonical())
            .ok_or_else(|| Status::invalid_argument(format!("`{BROWSER_HOST}` is not an IP address")))
    }

    /// Continues the session of a stream with fresh credentials of the same principal and kind. Refused ones change
    /// nothing: the session lasts until its end, and the client can try others.
    pub async fn reauthenticate(&self, caller: &Caller, authorization: &[u8]) {
        let Some(session) = &caller.session else { return };
        let Ok(authorization) = HeaderValue::from_bytes(authorization) else { return };
        // The audit log has the reason.
        let Ok(fresh) = self.log_in(&authorization, caller.host).await else { return };
        if fresh.principal != caller.principal || fresh.groups.is_some() != caller.groups.is_some() {
            return session.reject_other_principal();
        }
        if let Some((groups, fresh)) = caller.groups.as_ref().zip(fresh.groups.as_ref()) {
            groups.renew(fresh);
        }
        session.renew(fresh.session);
    }

    /// The principal of a call without credentials.
    fn principal_without_login(&self, certificate: Option<&str>) -> Result<Principal, Status> {
        if certificate.is_none() && self.needs_login() {
            return Err(Status::unauthenticated(format!(
                "listener {} requires authentication: send the metadata `authorization` with a user's name \
                 and password (Basic) or a token (Bearer), or connect with a certificate",
                self.listener
            )));
        }
        self.principal_of(certificate).map_err(|unmapped| Status::unauthenticated(unmapped.to_string()))
    }

    /// The caller of a call with credentials. The exact reason for a refusal is only in the audit log.
    pub(crate) async fn log_in(&self, authorization: &HeaderValue, host: IpAddr) -> Result<Caller, Status> {
        let text = authorization.to_str().unwrap_or_default();
        let scheme = text.split_once(' ').map_or(text, |(scheme, _)| scheme);
        let mechanism = mechanism_of(scheme).ok_or_else(|| {
            Status::unauthenticated("the metadata `authorization` must begin with Basic or Bearer")
        })?;
        if self.needs_login() && !self.mechanisms.contains(&mechanism) {
            return Err(Status::unauthenticated(format!(
                "listener {} does not accept {scheme} authentication: {mechanism} is not among its sasl.enabled.mechanisms \
                 (listener.name.{}.sasl.enabled.mechanisms)",
                self.listener,
                self.listener.to_ascii_lowercase()
            )));
        }
        let AuthenticatedUser { name, expires, proof } =
            self.authenticate(host, text).await.map_err(|refusal| {
                self.audit_login(host, mechanism, Err(&refusal));
                match mechanism {
                    Mechanism::OAuthBearer if refusal.is_retriable() => {
                        Status::unavailable(refusal.to_string())
                    }
                    _ if refusal.is_retriable() => {
                        Status::unavailable("credentials cannot be verified at the moment: try again")
                    }
                    Mechanism::OAuthBearer => Status::unauthenticated("the token is not accepted"),
                    _ => Status::unauthenticated("the user's name or the password is wrong"),
                }
            })?;
        Ok(Caller {
            session: self.session(&name, &proof, expires.and_then(to_instant)),
            groups: TokenGroups::of(&proof),
            ..self.caller(Principal::user(&name), host)
        })
    }
}

/// `None` for a time that is too far ahead. A past one becomes now.
fn to_instant(time: SystemTime) -> Option<Instant> {
    Instant::now().checked_add(time.duration_since(SystemTime::now()).unwrap_or_default())
}

/// The caller of a gRPC call. One that did not pass an [`AuthenticationLayer`] may do nothing.
pub fn caller_of<T>(request: &Request<T>) -> Caller {
    static NOBODY: LazyLock<Caller> = LazyLock::new(|| Caller {
        principal: anonymous(),
        client_id: None,
        listener: "".into(),
        host: UNKNOWN_HOST,
        connection: 0,
        used_until: 0,
        open_connection: None,
        groups: None,
        session: None,
        access: Access::closed(),
    });
    request.extensions().get::<Caller>().unwrap_or(&NOBODY).clone()
}

/// Names the original caller in a call to a controller. Does nothing if that is this node, which the
/// controller knows by its certificate.
pub fn on_behalf<T>(caller: &Caller, request: &mut Request<T>) {
    if caller.is_node() {
        return;
    }
    let metadata = request.metadata_mut();
    metadata.insert_bin(ON_BEHALF, MetadataValue::from_bytes(caller.principal.as_str().as_bytes()));
    let host = caller.host.to_string().parse().expect("an address is ASCII");
    metadata.insert(ON_BEHALF_HOST, host);
    if let Some(groups) = &caller.groups
        && let Some(claim) = &caller.access.rules().groups_claim
    {
        metadata.insert_bin(ON_BEHALF_GROUPS, MetadataValue::from_bytes(&groups.encode(claim)));
    }
    if let Some(id) = &caller.client_id {
        let id = &id[..id.floor_char_boundary(CLIENT_ID_MAX)];
        metadata.insert_bin(ON_BEHALF_CLIENT, MetadataValue::from_bytes(id.as_bytes()));
    }
}

/// The original caller of a request: its sender, or the one for whom the sender forwards it.
///
/// # Errors
/// If the sender may not act for others, or the metadata about the original caller is invalid.
pub fn original_caller<T>(request: &Request<T>) -> Result<Caller, Refusal> {
    let sender = caller_of(request);
    let metadata = request.metadata();
    let Some(principal) = metadata.get_bin(ON_BEHALF) else { return Ok(sender) };
    authorise(&sender, Operation::ClusterAction, &Resource::Cluster)?;
    let malformed =
        || Refusal::new(ErrorCode::InvalidRequest, "the original caller's metadata are malformed");
    let text = |value: &MetadataValue<Binary>| {
        value.to_bytes().ok().and_then(|bytes| String::from_utf8(bytes.into()).ok()).ok_or_else(malformed)
    };
    let host = metadata.get(ON_BEHALF_HOST).and_then(|host| host.to_str().ok()?.parse().ok());
    let client_id = metadata.get_bin(ON_BEHALF_CLIENT).map(text).transpose()?;
    let groups = metadata
        .get_bin(ON_BEHALF_GROUPS)
        .map(|groups| TokenGroups::decode(&text(groups)?).ok_or_else(malformed));
    Ok(Caller {
        groups: groups.transpose()?,
        principal: text(principal)?.parse().map_err(|_| malformed())?,
        host: host.ok_or_else(malformed)?,
        client_id: client_id.map(Into::into),
        ..sender
    })
}

#[cfg(test)]
mod tests;
