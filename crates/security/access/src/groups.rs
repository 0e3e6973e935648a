//! The groups of a caller with a token.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use vltava_security::principal::Principal;
use vltava_security::sasl::Proof;
use vltava_security::sasl::claims::{Claims, GroupsClaim};

/// `None` if the token does not list them.
type GroupList = Option<Arc<[Principal]>>;

/// Clones share the groups.
#[derive(Clone, Debug)]
pub struct TokenGroups(Arc<ArcSwap<GroupSource>>);

#[derive(Debug)]
enum GroupSource {
    Token { claims: Claims, cached: ArcSwapOption<CachedGroups> },
    Relayed(GroupList),
}

#[derive(Debug)]
struct CachedGroups {
    claim: GroupsClaim,
    groups: GroupList,
}

impl TokenGroups {
    /// `None` unless the login was by a token.
    pub fn of(proof: &Proof) -> Option<Self> {
        let Proof::Token(claims) = proof else { return None };
        Some(Self::from_source(GroupSource::Token { claims: claims.clone(), cached: ArcSwapOption::empty() }))
    }

    fn from_source(source: GroupSource) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(source)))
    }

    /// Takes over the groups of a newer token.
    pub(crate) fn renew(&self, fresh: &Self) {
        self.0.store(fresh.0.load_full());
    }

    pub(crate) fn in_claim(&self, claim: &GroupsClaim) -> GroupList {
        match &**self.0.load() {
            GroupSource::Relayed(groups) => groups.clone(),
            GroupSource::Token { claims, cached } => {
                if let Some(known) = cached.load().as_ref().filter(|known| known.claim == *claim) {
                    return known.groups.clone();
                }
                let groups: GroupList = claims.groups(claim).map(Arc::from);
                cached.store(Some(Arc::new(CachedGroups { claim: claim.clone(), groups: groups.clone() })));
                groups
            }
        }
    }

    /// For a relayed call: a JSON list of principals, or `null`.
    pub(crate) fn encode(&self, claim: &GroupsClaim) -> Vec<u8> {
        let groups = self.in_claim(claim);
        let names = groups.as_ref().map(|groups| Vec::from_iter(groups.iter().map(Principal::as_str)));
        serde_json::to_vec(&names).expect("strings can be serialized")
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let names: Option<Vec<String>> = serde_json::from_str(text).ok()?;
        let groups = names.map(|names| names.iter().map(|name| name.parse()).collect::<Result<_, _>>());
        Some(Self::from_source(GroupSource::Relayed(groups.transpose().ok()?)))
    }
}
