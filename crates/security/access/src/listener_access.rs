//! The security of one listener: how clients log in, and which rules apply to them.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use tokio::time::Instant;
use vltava_kerberos::Acceptor;
use vltava_security::principal::{MappingRules, Principal, UnmappedName};
use vltava_security::sasl::{LoginFailure, Mechanism, Proof};

use crate::{Access, ConfiguredUsers, Issuer, Session};

/// The security of one listener.
#[derive(Clone, Debug)]
pub struct ListenerAccess {
    pub listener: Arc<str>,
    /// The mechanisms by which clients can log in. If there is any, they have to.
    pub mechanisms: Vec<Mechanism>,
    /// Whether every client must present a certificate, even one that logs in.
    pub needs_certificate: bool,
    /// The users that this listener accepts in addition to those of the cluster.
    pub users: ConfiguredUsers,
    /// Set on a Kafka listener with GSSAPI.
    pub kerberos: Option<Arc<Acceptor>>,
    /// `None` if tokens are refused.
    pub issuer: Option<Arc<Issuer>>,
    /// Maps the names in certificates to users.
    pub names: MappingRules,
    /// The rules for all clients of this listener.
    pub access: Arc<Access>,
}

impl ListenerAccess {
    /// A listener without any security.
    pub fn open(listener: &str) -> Self {
        let (mechanisms, names) = (Vec::new(), MappingRules::default());
        Self {
            listener: listener.into(),
            mechanisms,
            needs_certificate: false,
            users: ConfiguredUsers::default(),
            kerberos: None,
            issuer: None,
            names,
            access: Access::open(),
        }
    }

    /// Whether clients have to log in.
    pub fn needs_login(&self) -> bool {
        !self.mechanisms.is_empty()
    }

    /// The principal of a connection before any login: the owner of its certificate, or anonymous.
    ///
    /// # Errors
    /// If no rule maps the certificate's name. The connection must be closed then.
    pub fn principal_of(&self, certificate: Option<&str>) -> Result<Principal, UnmappedName> {
        certificate.map_or_else(|| Ok(anonymous()), |subject| Ok(Principal::user(&self.names.name(subject)?)))
    }

    /// The session of a user who has just logged in. A configured password cannot be revoked at run time.
    pub fn session(&self, user: &str, proof: &Proof, expires: Option<Instant>) -> Option<Session> {
        let password = match proof {
            Proof::Password(id) if !self.users.has_password(user, id) => {
                Some(self.access.use_password(user, id.clone()))
            }
            _ => None,
        };
        Session::new(expires, password)
    }

    /// Writes the result of a login into the audit log. To be called at the end of a login with
    /// [`Self::step`].
    pub fn audit_login(&self, host: IpAddr, mechanism: Mechanism, login: Result<&str, &LoginFailure>) {
        self.access.audit.log_login(&self.listener, host, mechanism, login);
    }
}

/// [`Principal::anonymous`] without an allocation.
pub(crate) fn anonymous() -> Principal {
    static ANONYMOUS: LazyLock<Principal> = LazyLock::new(Principal::anonymous);
    ANONYMOUS.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_names_its_owner_by_the_rules_of_the_listener() {
        let mut listener_access = ListenerAccess::open("KAFKA");
        let principal = |listener_access: &ListenerAccess, subject| {
            listener_access.principal_of(subject).map(|it| it.to_string())
        };
        assert_eq!(principal(&listener_access, None), Ok("User:ANONYMOUS".into()));
        assert_eq!(principal(&listener_access, Some("CN=alice,OU=x")), Ok("User:CN=alice,OU=x".into()));
        listener_access.names = "RULE:^CN=(.*?),OU=x$/$1/".parse().unwrap();
        assert_eq!(principal(&listener_access, Some("CN=alice,OU=x")), Ok("User:alice".into()));
        assert_eq!(principal(&listener_access, Some("CN=alice,OU=y")), Err(UnmappedName::NoRule));
    }
}
