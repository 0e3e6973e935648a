//! A client's credentials, sent with each call in the `authorization` header.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::SecurityError;

/// A longer file is not a token, and is not read.
const MAX_TOKEN_BYTES: u64 = 64 * 1024;

/// A user and a password, a token, or nothing. Clones share it.
#[derive(Clone, Default)]
pub struct Credentials(Option<Arc<Login>>);

struct Login {
    identity: Identity,
    header: RwLock<AsciiMetadataValue>,
    /// The token's file, if it is reloaded.
    file: Option<PathBuf>,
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
fn header(scheme: &str, secret: &str) -> Option<AsciiMetadataValue> {
    let mut header = AsciiMetadataValue::try_from(format!("{scheme} {secret}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

fn bearer(token: &str) -> Result<AsciiMetadataValue, SecurityError> {
    let fits = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let made = fits.then(|| header("Bearer", token)).flatten();
    made.ok_or_else(|| unusable("invalid token: it must be printable ASCII without spaces or line breaks"))
}

fn read(file: &Path) -> Result<AsciiMetadataValue, SecurityError> {
    let failed = |why: &dyn fmt::Display| unusable(format!("the token in {}: {why}", file.display()));
    let size = std::fs::metadata(file).map_err(|error| failed(&error))?.len();
    if size > MAX_TOKEN_BYTES {
        return Err(failed(&format!("it has {size} bytes, more than any token")));
    }
    let bytes = std::fs::read(file).map_err(|error| failed(&error))?;
    let text = vltava_model::text::decode(&bytes).map_err(|error| failed(&error))?;
    bearer(text.trim()).map_err(|error| failed(&error))
}

impl Credentials {
    fn new(identity: Identity, header: AsciiMetadataValue, file: Option<PathBuf>) -> Self {
        Self(Some(Arc::new(Login { identity, header: RwLock::new(header), file })))
    }

    pub(super) fn password(user: &str, password: &str) -> Result<Self, SecurityError> {
        if user.is_empty() || password.is_empty() {
            return Err(unusable("the user name and password must not be empty"));
        }
        if user.contains(':') {
            // RFC 7617: the first colon ends the name.
            let message = format!("the user '{user}' can't log in by gRPC, since its name has a colon");
            return Err(unusable(message));
        }
        let secret = BASE64.encode(format!("{user}:{password}"));
        let header = header("Basic", &secret).ok_or_else(|| unusable("the password can't be sent"))?;
        Ok(Self::new(Identity::User(user.to_owned()), header, None))
    }

    pub(super) fn token(token: &str) -> Result<Self, SecurityError> {
        Ok(Self::new(Identity::Token, bearer(token)?, None))
    }

    /// A token in a file, which another process replaces before it expires.
    pub(super) fn token_file(file: PathBuf) -> Result<Self, SecurityError> {
        Ok(Self::new(Identity::Token, read(&file)?, Some(file)))
    }

    pub(super) fn identity(&self) -> Option<&Identity> {
        self.0.as_deref().map(|login| &login.identity)
    }

    pub(super) fn has_file(&self) -> bool {
        self.0.as_ref().is_some_and(|login| login.file.is_some())
    }

    /// Reads the token's file again.
    pub(super) fn refresh(&self) -> Result<(), SecurityError> {
        let Some(login) = &self.0 else { return Ok(()) };
        if let Some(file) = &login.file {
            let header = read(file)?;
            *login.header.write().unwrap_or_else(PoisonError::into_inner) = header;
        }
        Ok(())
    }
}

impl fmt::Debug for Credentials {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.identity()).finish()
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(login) = &self.0 {
            let header = login.header.read().unwrap_or_else(PoisonError::into_inner).clone();
            request.metadata_mut().insert("authorization", header);
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(credentials: &Credentials) -> Option<String> {
        let request = credentials.clone().call(Request::new(())).unwrap();
        let header = request.metadata().get("authorization")?;
        assert!(header.is_sensitive());
        Some(header.to_str().unwrap().to_owned())
    }

    #[test]
    fn each_call_carries_the_login_and_nothing_shows_it() {
        assert_eq!(sent(&Credentials::default()), None);
        let alice = Credentials::password("alice", "sécret:x").unwrap();
        assert_eq!(sent(&alice).unwrap(), format!("Basic {}", BASE64.encode("alice:sécret:x")));
        assert_eq!(format!("{alice:?}"), "Credentials(Some(User(\"alice\")))");
        assert_eq!(sent(&Credentials::token("a.b.c").unwrap()).unwrap(), "Bearer a.b.c");
        for invalid in ["", "a b", "a\nb"] {
            assert!(Credentials::token(invalid).is_err(), "{invalid:?}");
        }
        assert!(Credentials::password("a:b", "c").unwrap_err().to_string().contains("colon"));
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
