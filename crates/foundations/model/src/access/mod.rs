//! Data types of ACLs, credentials and quotas, with Kafka's names and numbers.
//!
//! | module | what |
//! |---|---|
//! | [`acl`] | access control lists: resources, operations, patterns, and filters over them |
//! | [`host`] | the clients' addresses to which an ACL applies |
//! | [`scram`] | the stored form of a user's password |
//! | [`quota`] | limits of users, client ids and addresses |
//!
//! The decisions are made in `vltava-security`.

pub mod acl;
pub mod host;
pub mod quota;
pub mod scram;

pub use acl::{Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, ResourceType};
pub use host::AclHost;
pub use quota::{QuotaEntity, QuotaKey};
pub use scram::{OldPassword, ScramCredential, ScramKeys, ScramMechanism};

/// An enum whose values have a number in Kafka's protocol and a name in its tools.
macro_rules! kafka_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i8)]
        pub enum $name { $($(#[$variant_doc])* $variant = $number,)* }

        impl $name {
            /// Every value.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The number in Kafka's protocol.
            pub const fn number(self) -> i8 {
                self as i8
            }

            /// Parses Kafka's number; `None` for an unknown one, or a filter value such as ANY.
            pub const fn from_number(number: i8) -> Option<Self> {
                match number { $($number => Some(Self::$variant),)* _ => None }
            }

            /// The name in Kafka's tools.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// Parses a name in any of the usual spellings: `IdempotentWrite`, `idempotent-write`,
            /// `IDEMPOTENT_WRITE`.
            pub fn from_name(text: &str) -> Option<Self> {
                let plain = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
                let wanted = plain(text);
                Self::ALL.iter().copied().find(|value| plain(value.name()) == wanted)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}
pub(crate) use kafka_enum;
