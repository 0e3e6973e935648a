//! A client's credentials, sent with each call in the `authorization` header.

use std::fmt;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response};
use vltava_client_config::Sasl;

use super::SecurityError;
#[cfg(feature = "oauth")]
use super::provider_token::ProviderToken;

/// A longer file is not a token, and is not read.
const MAX_TOKEN_BYTES: u64 = 64 * 1024;

/// A user and a password, a token, or nothing. Clones share it.
#[derive(Clone, Default)]
pub struct Credentials {
    login: Option<Arc<Login>>,
    /// Set by a node's console.
    pub(super) browser_host: Option<IpAddr>,
}

struct Login {
    identity: Identity,
    source: Source,
}

enum Source {
    /// `file` has the token, or the properties with the password, if they are reloaded.
    Stored { header: RwLock<HeaderValue>, file: Option<PathBuf> },
    #[cfg(feature = "oauth")]
    Provider(Arc<vltava_web::TokenClient>),
}

/// The credentials of one call.
pub(crate) struct Authorization {
    pub header: HeaderValue,
    #[cfg(feature = "oauth")]
    token: Option<ProviderToken>,
}

impl Authorization {
    pub fn check_response(self, response: Response<Body>) -> Response<Body> {
        #[cfg(feature = "oauth")]
        if let Some(token) = self.token {
            return token.check_response(response);
        }
        response
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Identity {
    User(String),
    /// The user is whoever the token was issued for.
    Token,
}

fn unusable(message: impl Into<String>) -> SecurityError {
    SecurityError::Unusable(message.into())
}

/// Marked sensitive, so that neither logs nor HTTP/2's header tables keep it.
fn header(scheme: &str, secret: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::try_from(format!("{scheme} {secret}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

fn bearer(token: &str) -> Result<HeaderValue, SecurityError> {
    let fits = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let made = fits.then(|| header("Bearer", token)).flatten();
    made.ok_or_else(|| unusable("invalid token: it must be printable ASCII without spaces or line breaks"))
}

fn read(file: &Path) -> Result<HeaderValue, SecurityError> {
    let failed = |why: &dyn fmt::Display| unusable(format!("the token in {}: {why}", file.display()));
    let size = std::fs::metadata(file).map_err(|error| failed(&error))?.len();
    if size > MAX_TOKEN_BYTES {
        return Err(failed(&format!("it has {size} bytes, more than any token")));
    }
    let bytes = std::fs::read(file).map_err(|error| failed(&error))?;
    let text = vltava_model::text::decode(&bytes).map_err(|error| failed(&error))?;
    bearer(text.trim()).map_err(|error| failed(&error))
}

fn basic(user: &str, password: &str) -> Result<HeaderValue, SecurityError> {
    if user.is_empty() || password.is_empty() {
        return Err(unusable("the user name and password must not be empty"));
    }
    if user.contains(':') {
        // RFC 7617: the first colon ends the name.
        return Err(unusable(format!("the user '{user}' can't log in by gRPC, since its name has a colon")));
    }
    header("Basic", &BASE64.encode(format!("{user}:{password}")))
        .ok_or_else(|| unusable("the password can't be sent"))
}

/// `None` if the file is gone or is for somebody else now, as a temporary one may be.
fn read_password(file: &Path, own_user: &str) -> Result<Option<HeaderValue>, SecurityError> {
    let failed = |why: &dyn fmt::Display| unusable(format!("the password in {}: {why}", file.display()));
    let text = match vltava_client_config::read_text(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| failed(&error))?,
    };
    let base = file.parent().unwrap_or(Path::new(""));
    match vltava_client_config::read_security(&text, base).map_err(|error| failed(&error))?.sasl {
        Some(Sasl::Password { user, password, .. }) if user == own_user => basic(&user, &password).map(Some),
        _ => Ok(None),
    }
}

impl Credentials {
    fn new(identity: Identity, source: Source) -> Self {
        Self { login: Some(Arc::new(Login { identity, source })), browser_host: None }
    }

    fn stored(identity: Identity, header: HeaderValue, file: Option<PathBuf>) -> Self {
        Self::new(identity, Source::Stored { header: RwLock::new(header), file })
    }

    /// `file` has the properties that name both.
    pub(super) fn password(user: &str, password: &str, file: Option<PathBuf>) -> Result<Self, SecurityError> {
        Ok(Self::stored(Identity::User(user.to_owned()), basic(user, password)?, file))
    }

    pub(super) fn token(token: &str) -> Result<Self, SecurityError> {
        Ok(Self::stored(Identity::Token, bearer(token)?, None))
    }

    /// A token in a file, which another process replaces before it expires.
    pub(super) fn token_file(file: PathBuf) -> Result<Self, SecurityError> {
        Ok(Self::stored(Identity::Token, read(&file)?, Some(file)))
    }

    #[cfg(feature = "oauth")]
    pub(super) fn from_provider(provider: Arc<vltava_web::TokenClient>) -> Self {
        Self::new(Identity::Token, Source::Provider(provider))
    }

    #[cfg(feature = "oauth")]
    pub(super) fn provider(&self) -> Option<&Arc<vltava_web::TokenClient>> {
        match &self.login.as_deref()?.source {
            Source::Provider(provider) => Some(provider),
            Source::Stored { .. } => None,
        }
    }

    pub(super) fn identity(&self) -> Option<&Identity> {
        self.login.as_deref().map(|login| &login.identity)
    }

    pub(super) fn has_file(&self) -> bool {
        matches!(self.login.as_deref(), Some(Login { source: Source::Stored { file: Some(_), .. }, .. }))
    }

    /// Reads the file again.
    pub(super) fn refresh(&self) -> Result<(), SecurityError> {
        let Some(Login { identity, source: Source::Stored { header, file: Some(file) } }) =
            self.login.as_deref()
        else {
            return Ok(());
        };
        let fresh = match identity {
            Identity::User(user) => read_password(file, user)?,
            Identity::Token => Some(read(file)?),
        };
        if let Some(fresh) = fresh {
            *header.write().unwrap_or_else(PoisonError::into_inner) = fresh;
        }
        Ok(())
    }

    pub(crate) async fn authorization(&self) -> Result<Authorization, Status> {
        let login =
            self.login.as_deref().ok_or_else(|| Status::unauthenticated("the client has no credentials"))?;
        match &login.source {
            Source::Stored { header, .. } => Ok(Authorization {
                header: header.read().unwrap_or_else(PoisonError::into_inner).clone(),
                #[cfg(feature = "oauth")]
                token: None,
            }),
            #[cfg(feature = "oauth")]
            Source::Provider(provider) => {
                let token = ProviderToken::new(provider, provider.token().await)?;
                Ok(Authorization { header: token.header(), token: Some(token) })
            }
        }
    }

    /// The newest credentials that can be had, for a stream whose session is about to end.
    pub(super) async fn fresh_header(&self) -> Option<HeaderValue> {
        #[cfg(feature = "oauth")]
        if let Some(provider) = self.provider() {
            return ProviderToken::new(provider, provider.fresh_token().await)
                .ok()
                .map(|token| token.header());
        }
        let credentials = self.clone();
        if self.has_file()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || credentials.refresh()).await
        {
            tracing::warn!(%error, "the client's credentials can't be reloaded");
        }
        self.authorization().await.ok().map(|authorization| authorization.header)
    }
}

impl fmt::Debug for Credentials {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.identity()).finish()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn sent(credentials: &Credentials) -> Option<String> {
        let header = credentials.authorization().now_or_never()?.ok()?.header;
        assert!(header.is_sensitive());
        Some(header.to_str().unwrap().to_owned())
    }

    #[test]
    fn each_call_carries_the_login_and_nothing_shows_it() {
        assert_eq!(sent(&Credentials::default()), None);
        let alice = Credentials::password("alice", "sécret:x", None).unwrap();
        assert_eq!(sent(&alice).unwrap(), format!("Basic {}", BASE64.encode("alice:sécret:x")));
        assert_eq!(format!("{alice:?}"), "Credentials(Some(User(\"alice\")))");
        assert_eq!(sent(&Credentials::token("a.b.c").unwrap()).unwrap(), "Bearer a.b.c");
        for invalid in ["", "a b", "a\nb"] {
            assert!(Credentials::token(invalid).is_err(), "{invalid:?}");
        }
        assert!(Credentials::password("a:b", "c", None).unwrap_err().to_string().contains("colon"));
    }

    #[test]
    fn a_password_is_read_again_while_its_file_is_for_the_same_user() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("client.properties");
        let credentials = Credentials::password("alice", "first", Some(file.clone())).unwrap();
        credentials.refresh().unwrap();
        for (user, password, expected) in
            [("bob", "other", "alice:first"), ("alice", "second", "alice:second")]
        {
            let login = format!("sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password={password}");
            std::fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\n{login}")).unwrap();
            credentials.refresh().unwrap();
            assert_eq!(sent(&credentials).unwrap(), format!("Basic {}", BASE64.encode(expected)));
        }
    }

    #[test]
    fn a_token_is_read_again_and_a_bad_one_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        std::fs::write(&file, "first\n").unwrap();
        let credentials = Credentials::token_file(file.clone()).unwrap();
        assert_eq!(sent(&credentials).unwrap(), "Bearer first");
        std::fs::write(&file, "second").unwrap();
        credentials.refresh().unwrap();
        assert_eq!(sent(&credentials).unwrap(), "Bearer second");
        std::fs::write(&file, "not a token").unwrap();
        let error = credentials.refresh().unwrap_err().to_string();
        assert!(error.contains("token: ") && !error.contains("not a token"), "{error}");
        assert_eq!(sent(&credentials).unwrap(), "Bearer second");
    }
}
