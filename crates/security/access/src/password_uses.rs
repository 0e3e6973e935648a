//! Which stored passwords are in use on this node, and how long the logins with each one stay valid. Every broker
//! follows the metadata, so a change reaches the logins on all of them.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::watch;
use tokio::time::Instant;
use vltava_metadata::AccessImage;
use vltava_model::locking::MutexExt;
use vltava_security::sasl::PasswordId;

use crate::{Access, Caller};

/// How long a login outlasts its replaced password. Streams present fresh credentials meanwhile, and the password may be
/// the same with a new salt.
pub(crate) const REPLACEMENT_GRACE: Duration = Duration::from_secs(30);

/// By user name. Only passwords that were in the metadata are added, and replaced ones are soon removed.
#[derive(Default)]
pub(crate) struct PasswordUses(Mutex<HashMap<Box<str>, Vec<UsedPassword>>>);

struct UsedPassword {
    id: PasswordId,
    status: PasswordStatus,
    validity: watch::Sender<Validity>,
    /// In milliseconds since 1970. Each open login holds a clone, so the count of references tells how many there are.
    last_used_ms: Arc<AtomicI64>,
}

/// What the metadata says about a password.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PasswordStatus {
    Current,
    Old { valid_until_ms: i64 },
    Replaced,
    UserDeleted,
}

/// How long the logins with a password last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Validity {
    Unlimited,
    Until(Instant),
    UserDeleted,
}

/// One login with a stored password.
#[derive(Debug)]
pub(crate) struct PasswordUse {
    pub validity: watch::Receiver<Validity>,
    last_used_ms: Arc<AtomicI64>,
}

impl Drop for PasswordUse {
    fn drop(&mut self) {
        self.last_used_ms.fetch_max(now_ms(), Ordering::Relaxed);
    }
}

pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

impl PasswordStatus {
    fn of(image: &AccessImage, user: &str, id: &PasswordId) -> Self {
        let credentials = image.credentials(user);
        let mut old = credentials.iter().flat_map(|credential| &credential.old);
        if credentials.is_empty() {
            Self::UserDeleted
        } else if credentials.iter().any(|credential| id.is_of(&credential.keys)) {
            Self::Current
        } else {
            old.find(|old| id.is_of(&old.keys))
                .map_or(Self::Replaced, |old| Self::Old { valid_until_ms: old.valid_until_ms })
        }
    }

    fn validity_after(self, before: Validity) -> Validity {
        let now = Instant::now();
        match (self, before) {
            (Self::Current, _) => Validity::Unlimited,
            (Self::Old { valid_until_ms }, _) => {
                let remaining =
                    Duration::from_millis(valid_until_ms.saturating_sub(now_ms()).max(0).unsigned_abs());
                now.checked_add(remaining).map_or(Validity::Unlimited, Validity::Until)
            }
            (Self::Replaced, Validity::Until(end)) => Validity::Until(end.min(now + REPLACEMENT_GRACE)),
            (Self::Replaced, _) => Validity::Until(now + REPLACEMENT_GRACE),
            (Self::UserDeleted, _) => Validity::UserDeleted,
        }
    }
}

impl UsedPassword {
    fn new(id: PasswordId) -> Self {
        let validity = watch::Sender::new(Validity::Unlimited);
        Self { id, status: PasswordStatus::Current, validity, last_used_ms: Arc::default() }
    }

    fn update(&mut self, image: &AccessImage, user: &str) {
        let status = PasswordStatus::of(image, user, &self.id);
        if std::mem::replace(&mut self.status, status) != status {
            self.validity.send_modify(|validity| *validity = status.validity_after(*validity));
        }
    }

    /// A replaced password stays while it has logins, which the deletion of its user must still end.
    fn is_needed(&self) -> bool {
        match self.status {
            PasswordStatus::Current | PasswordStatus::Old { .. } => true,
            PasswordStatus::Replaced => self.open_logins() > 0,
            PasswordStatus::UserDeleted => false,
        }
    }

    fn open_logins(&self) -> usize {
        Arc::strong_count(&self.last_used_ms) - 1
    }
}

impl PasswordUses {
    pub fn apply_metadata(&self, image: &AccessImage) {
        self.0.locked().retain(|user, passwords| {
            passwords.iter_mut().for_each(|password| password.update(image, user));
            passwords.retain(UsedPassword::is_needed);
            !passwords.is_empty()
        });
    }
}

impl Access {
    /// Registers a login that has just succeeded.
    pub(crate) fn use_password(&self, user: &str, id: PasswordId) -> PasswordUse {
        let mut users = self.password_uses.0.locked();
        let passwords = match users.get_mut(user) {
            Some(passwords) => passwords,
            None => users.entry(user.into()).or_default(),
        };
        let index = passwords.iter().position(|it| it.id == id).unwrap_or_else(|| {
            passwords.push(UsedPassword::new(id));
            passwords.len() - 1
        });
        let password = &mut passwords[index];
        // Read under the lock, which a change of the metadata takes after its rules apply.
        password.update(&self.rules().image, user);
        PasswordUse { validity: password.validity.subscribe(), last_used_ms: password.last_used_ms.clone() }
    }

    /// When each user's password from before a rotation was last used on this node, in milliseconds since 1970.
    pub fn old_password_uses(&self) -> BTreeMap<String, i64> {
        let last_use = |password: &UsedPassword| match password.open_logins() {
            0 => password.last_used_ms.load(Ordering::Relaxed),
            _ => now_ms(),
        };
        let users = self.password_uses.0.locked();
        let uses = users.iter().filter_map(|(user, passwords)| {
            let old = passwords.iter().filter(|it| matches!(it.status, PasswordStatus::Old { .. }));
            Some((user.to_string(), old.map(last_use).max()?))
        });
        uses.collect()
    }
}

impl Caller {
    /// How many logins with a password of `user` are open on this node, besides the caller's own.
    pub fn other_logins(&self, user: &str) -> usize {
        let is_own =
            self.principal.name() == user && self.session.as_ref().is_some_and(|it| it.has_password());
        let users = self.access.password_uses.0.locked();
        let open: usize = users.get(user).into_iter().flatten().map(UsedPassword::open_logins).sum();
        open.saturating_sub(is_own.into())
    }
}
