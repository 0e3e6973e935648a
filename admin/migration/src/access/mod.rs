//! Plans the copy of a source's ACLs, quotas and users.

mod acls;
mod passwords;
mod plan;
mod users;

pub use acls::{Enforcement, SourceAcls};
pub use passwords::Passwords;
pub use plan::{AccessPlan, Quotas, SourceQuotas, Step, is_standby};
pub use users::{LocalUsers, UnknownUser, UserPlan};
