//! Plans the copy of a source's ACLs, quotas and users.

mod acls;
mod plan;

pub use acls::SourceAcls;
pub use plan::{AccessPlan, Quotas, SourceQuotas, Step, UnknownUser, different_passwords};
