//! Who looks at the console: each login has a client of its own, so that the cluster shows what that user may
//! see.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use tokio::time::Instant;
use vltava_client::{Admin, Client, ClientError, TopicSurvey};
use vltava_health::Health;
use vltava_health::moves::Moves;
use vltava_health::overview::{Order, Overview, Rates};
use vltava_health::permissions::{Decision, MissingPermission, Resource};
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::{
    DescribeLogDirsRequest, ListTransactionsResponse, MetadataResponse, TopicDescription,
};
use vltava_schemas::Decoder;
use vltava_schemas::client::RegistryClient;
use vltava_search::ClusterRegistry;

use crate::Settings;
use crate::cache::Cache;
use crate::disks::Disks;
use crate::groups::Groups;
use crate::login::Login;
use crate::pings::Pings;
use crate::query::Query;
use crate::response::ApiError;
use crate::topics;

/// Sessions kept at once: each has a client with connections to all brokers.
const SESSIONS_MAX: usize = 16;

/// A proxy replaces its tokens, and the client of an unused one would retry for ever once that has expired.
const TOKEN_IDLE_TIME: Duration = Duration::from_secs(15);

/// Short, since the page stays empty until the response arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a page waits for data that it can do without, such as sizes on disk: a hanging broker delays them
/// for seconds.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long an [`Outline`] stays valid, and how long a page's heartbeat waits for one. Both count towards the 3 s
/// within which a page shows a lost node.
const OUTLINE_LIFETIME: Duration = Duration::from_millis(250);
const OUTLINE_TIMEOUT: Duration = Duration::from_millis(500);

/// Topics, clients and groups on the overview.
const OVERVIEW_ROWS: usize = 5;

/// Creates the client that sends requests for a login, or for a browser without one, at an address. Called within a runtime;
/// must not block.
///
/// The browser shows everything that the client is allowed to see. So where there is an authorizer, a client
/// without a login must not have the node's own permissions. The error `SASL_AUTHENTICATION_FAILED` makes the
/// browser ask for a login.
pub type Connect = Box<dyn Fn(Option<&Login>, Option<IpAddr>) -> Result<Client, ClientError> + Send + Sync>;

/// The most recently used sessions.
pub struct BrowserSessions {
    connect: Connect,
    settings: Arc<Settings>,
    /// In order of their last use.
    sessions: Mutex<Vec<Arc<BrowserSession>>>,
}

/// The client of one login, with cached responses: what a user sees depends on the login.
pub struct BrowserSession {
    login: Option<Login>,
    /// That of the browser, on which ACLs may depend. `None` without a login, when there are no ACLs.
    address: Option<IpAddr>,
    pub settings: Arc<Settings>,
    used_at: Mutex<Instant>,
    pub client: Client,
    pub admin: Admin,
    pub pings: Pings,
    /// The built-in schema registry, with this login's permissions.
    pub registry: RegistryClient,
    /// `None` if the node's config names another registry, which takes precedence.
    built_in_decoder: Option<Arc<Decoder>>,
    outline: Cache<Outline>,
    survey: TopicSurvey,
    topics: Cache<Arc<Vec<TopicDescription>>>,
    disks: Cache<Disks>,
    moves: Cache<Moves>,
    groups: Cache<Groups>,
    transactions: Cache<ListTransactionsResponse>,
    health: Cache<Health>,
    overview: Cache<Overview>,
    rates: Cache<Rates>,
}

/// What one broker tells by itself, also without a controller.
pub struct Outline {
    /// Without topics.
    pub metadata: MetadataResponse,
    /// Whether the user may describe the cluster.
    pub access: Decision,
}

impl Outline {
    pub fn has_controller(&self) -> bool {
        self.metadata.controller_id.is_some()
    }

    pub fn has_schema_registry(&self) -> bool {
        let mut endpoints = self.metadata.brokers.iter().flat_map(|broker| &broker.endpoints);
        endpoints.any(|endpoint| endpoint.listener == vltava_model::schema_registry::ENDPOINT)
    }

    /// For data that only the active controller has: better an error now than after all retries.
    pub fn check_controller(&self) -> Result<(), ClientError> {
        let message = "This information is unavailable without an active controller. Check that a majority of the controllers is running.";
        if self.has_controller() { Ok(()) } else { Err(ClientError::new(ErrorCode::NotController, message)) }
    }
}

impl BrowserSessions {
    pub fn new(connect: Connect, settings: Settings) -> Self {
        Self { connect, settings: Arc::new(settings), sessions: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<BrowserSession>>> {
        self.sessions.locked()
    }

    fn session(
        self: &Arc<Self>,
        login: Option<Login>,
        address: Option<IpAddr>,
    ) -> Result<Arc<BrowserSession>, ClientError> {
        let mut sessions = self.lock();
        let session =
            match sessions.iter().position(|session| session.login == login && session.address == address) {
                Some(place) => sessions.remove(place),
                None => {
                    let session = Arc::new(BrowserSession::new(
                        (self.connect)(login.as_ref(), address)?,
                        login,
                        address,
                        self.settings.clone(),
                    ));
                    if matches!(session.login, Some(Login::Token(_))) {
                        tokio::spawn(self.clone().forget_when_idle(Arc::downgrade(&session)));
                    }
                    session
                }
            };
        *session.used_at.locked() = Instant::now();
        sessions.push(session.clone());
        if sessions.len() > SESSIONS_MAX {
            sessions.remove(0);
        }
        Ok(session)
    }

    async fn forget_when_idle(self: Arc<Self>, session: Weak<BrowserSession>) {
        while session.upgrade().is_some_and(|session| session.used_at.locked().elapsed() < TOKEN_IDLE_TIME) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.lock().retain(|other| Arc::as_ptr(other) != session.as_ptr());
    }

    /// Removes a login that was refused, so that guessed passwords do not evict the sessions of others.
    pub fn forget(&self, headers: &HeaderMap) {
        let login = Login::of(headers);
        self.lock().retain(|session| session.login != login);
    }
}

impl BrowserSession {
    fn new(client: Client, login: Option<Login>, address: Option<IpAddr>, settings: Arc<Settings>) -> Self {
        let registry = RegistryClient::new(ClusterRegistry(client.clone()));
        let plain_decoder = settings.decoder.as_ref().filter(|decoder| !decoder.has_registry());
        Self {
            built_in_decoder: plain_decoder
                .map(|decoder| Arc::new(decoder.with_built_in_registry(registry.clone()))),
            registry,
            login,
            address,
            settings,
            used_at: Mutex::new(Instant::now()),
            outline: Cache::with_lifetime(OUTLINE_LIFETIME),
            admin: Admin::with_timeout(client.clone(), REQUEST_TIMEOUT),
            client,
            pings: Pings::default(),
            survey: TopicSurvey::default(),
            topics: Cache::default(),
            disks: Cache::default(),
            moves: Cache::default(),
            groups: Cache::default(),
            transactions: Cache::default(),
            health: Cache::default(),
            overview: Cache::default(),
            rates: Cache::default(),
        }
    }

    pub fn has_password(&self) -> bool {
        matches!(self.login, Some(Login::Password { .. }))
    }

    /// The address of the broker that is asked first.
    pub fn server(&self) -> String {
        self.client.addresses().into_iter().next().unwrap_or_default()
    }

    pub async fn outline(&self) -> Result<Arc<Outline>, ClientError> {
        let ask = async {
            let (metadata, access) = tokio::try_join!(
                self.admin.known_brokers(),
                Decision::ask(&self.admin, AclOperation::Describe, Resource::Cluster)
            )?;
            // Responses that took long while a node failed would else outlive its return.
            let is_changed = |old: Arc<Outline>| {
                old.metadata.controller_id != metadata.controller_id
                    || old.metadata.brokers != metadata.brokers
            };
            if self.outline.latest().is_some_and(is_changed) {
                self.expire_responses();
            }
            Ok(Outline { metadata, access })
        };
        self.outline.get(ask).await
    }

    pub async fn decoder(&self) -> Result<Option<Arc<Decoder>>, ClientError> {
        if self.built_in_decoder.is_some() && self.outline().await?.has_schema_registry() {
            return Ok(self.built_in_decoder.clone());
        }
        Ok(self.settings.decoder.clone())
    }

    /// `None` if no broker responds quickly.
    pub async fn outline_soon(self: &Arc<Self>) -> Result<Option<Arc<Outline>>, ClientError> {
        let session = self.clone();
        wait_at_most(OUTLINE_TIMEOUT, async move { session.outline().await }).await
    }

    /// After a change of the cluster.
    pub fn expire_responses(&self) {
        self.topics.expire();
        self.disks.expire();
        self.moves.expire();
        self.groups.expire();
        self.transactions.expire();
        self.health.expire();
        self.overview.expire();
        self.rates.expire();
    }

    /// The permission, if the user lacks it.
    pub async fn missing(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<Option<MissingPermission>, ClientError> {
        Ok(Decision::ask(&self.admin, operation, resource).await?.missing(operation, resource))
    }

    pub async fn require(&self, operation: AclOperation, resource: Resource<'_>) -> Result<(), ApiError> {
        self.missing(operation, resource).await?.map_or(Ok(()), |missing| Err(missing.into()))
    }

    /// Requires the permission to describe the cluster.
    pub async fn require_cluster(&self) -> Result<Arc<Outline>, ApiError> {
        let outline = self.outline().await?;
        match outline.access.missing(AclOperation::Describe, Resource::Cluster) {
            Some(missing) => Err(missing.into()),
            None => Ok(outline),
        }
    }

    /// Without the partitions' offsets. Without a controller, the topics that brokers knew last.
    pub async fn topics(&self) -> Result<Arc<Vec<TopicDescription>>, ClientError> {
        let has_controller = self.outline().await?.has_controller();
        let ask = async {
            if has_controller {
                return self.survey.refresh(&self.admin).await;
            }
            let topics = self.client.refresh(&[]).await?.topics;
            Ok(Arc::new(topics.into_iter().map(topics::last_known).collect()))
        };
        self.topics.get(ask).await.map(Arc::unwrap_or_clone)
    }

    pub async fn groups(&self) -> Result<Arc<Groups>, ClientError> {
        self.groups.get(Groups::ask(&self.admin)).await
    }

    pub async fn transactions(&self) -> Result<Arc<ListTransactionsResponse>, ClientError> {
        self.transactions.get(self.admin.list_transactions(Vec::new(), None)).await
    }

    pub async fn health(&self) -> Result<Arc<Health>, ClientError> {
        self.health.get(Health::ask(&self.admin, &self.survey)).await
    }

    pub async fn overview(&self) -> Result<Arc<Overview>, ClientError> {
        self.overview.get(Overview::ask(&self.admin, OVERVIEW_ROWS, Order::Busiest)).await
    }

    /// Current rates: the latest known ones if brokers do not respond quickly, and `None` after an error.
    pub async fn rates(self: &Arc<Self>) -> Option<Arc<Rates>> {
        let session = self.clone();
        let asking = async move { session.rates.get(Rates::ask(&session.admin)).await };
        match wait_at_most(OPTIONAL_TIMEOUT, asking).await {
            Ok(rates) => rates.or_else(|| self.rates.latest()),
            Err(error) => {
                tracing::debug!(%error, "cannot fetch the throughput for the console");
                None
            }
        }
    }

    /// Sizes on disk: the latest known ones if brokers do not respond quickly.
    pub async fn disks(self: &Arc<Self>) -> Arc<Disks> {
        let session = self.clone();
        let asking = async move {
            session.require_cluster().await?;
            let ask = session.admin.describe_log_dirs(DescribeLogDirsRequest::default());
            Ok(session.disks.get(async { ask.await.map(Disks::from) }).await?)
        };
        wait_briefly(asking).await.or_else(|| self.disks.latest()).unwrap_or_default()
    }

    /// Reassignments: the latest known ones if the response does not come quickly.
    pub async fn moves(self: &Arc<Self>) -> Arc<Moves> {
        let session = self.clone();
        let asking = async move {
            session.require_cluster().await?.check_controller()?;
            let ask = session.admin.list_reassignments(Vec::new());
            Ok(session.moves.get(async { ask.await.map(Moves::from) }).await?)
        };
        wait_briefly(asking).await.or_else(|| self.moves.latest()).unwrap_or_default()
    }
}

/// Waits for an optional response: `None` after [`OPTIONAL_TIMEOUT`] or an error.
async fn wait_briefly<T: Send + 'static>(
    asking: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Option<T> {
    wait_at_most(OPTIONAL_TIMEOUT, asking).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot fetch optional data for a console page");
        None
    })
}

/// `None` after `limit`. The request goes on in a task, so that its response still gets into the cache.
pub async fn wait_at_most<T: Send + 'static, E: Send + 'static>(
    limit: Duration,
    asking: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<Option<T>, E> {
    // Callers of a cache try one after the other while requests fail: without an end their tasks would pile up.
    let task = tokio::spawn(tokio::time::timeout(2 * REQUEST_TIMEOUT, asking));
    match tokio::time::timeout(limit, task).await {
        Ok(Ok(Ok(answer))) => answer.map(Some),
        // A timeout, or the runtime is shutting down.
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => Ok(None),
    }
}

/// A request for data, with the session of its login.
pub struct ApiRequest {
    pub session: Arc<BrowserSession>,
    pub query: Query,
}

impl FromRequestParts<Arc<BrowserSessions>> for ApiRequest {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        sessions: &Arc<BrowserSessions>,
    ) -> Result<Self, ApiError> {
        let login = Login::of(&parts.headers);
        let address = (sessions.settings.browser_address)(&parts.extensions).filter(|_| login.is_some());
        let session = sessions.session(login, address)?;
        // Cached responses must not outlive a token.
        if matches!(session.login, Some(Login::Token(_))) {
            session.outline().await?;
        }
        Ok(Self { session, query: Query::parse(parts.uri.query().unwrap_or_default()) })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::AUTHORIZATION;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn headers(authorization: &str) -> HeaderMap {
        [(AUTHORIZATION, authorization.parse().unwrap())].into_iter().collect()
    }

    fn of(user: &str) -> HeaderMap {
        headers(&format!("Basic {}", STANDARD.encode(format!("{user}:pass:word"))))
    }

    #[test]
    fn a_browsers_login_is_read_and_kept_out_of_logs() {
        let login = Login::of(&of("jiří")).unwrap();
        assert_eq!(login, Login::Password { user: "jiří".into(), password: "pass:word".into() });
        assert!(!format!("{login:?}").contains("word"));
        for none in ["Digest YTpi", "Basic", "Basic !", "Basic YQ=="] {
            assert_eq!(Login::of(&headers(none)), None, "{none}");
        }
    }

    #[tokio::test]
    async fn each_login_has_a_client_of_its_own_until_others_need_the_place() {
        let sessions = Arc::new(BrowserSessions::new(
            Box::new(|_, _| Client::connect("127.0.0.1:1")),
            Settings::default(),
        ));
        let visit = |user: &str| sessions.session(Login::of(&of(user)), None).unwrap();
        let alice = visit("alice");
        assert!(Arc::ptr_eq(&alice, &visit("alice")) && !Arc::ptr_eq(&alice, &visit("bob")));
        for guess in 0..100 {
            visit(&format!("user-{guess}"));
            sessions.forget(&of(&format!("user-{guess}")));
        }
        assert!(Arc::ptr_eq(&alice, &visit("alice")), "refused logins take nobody's place");
        for other in 0..SESSIONS_MAX {
            visit(&format!("user-{other}"));
        }
        assert!(!Arc::ptr_eq(&alice, &visit("alice")));
        assert_eq!(sessions.lock().len(), SESSIONS_MAX);
    }
}
