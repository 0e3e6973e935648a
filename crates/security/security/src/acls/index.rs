//! The access control entries for one resource type, by caller and resource name. A decision reads only the
//! entries that apply to it. The maps are persistent, so a changed copy shares all other entries.

use std::collections::BTreeMap;
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use vltava_model::access::acl::ANY;
use vltava_model::access::{Acl, AclHost, PatternType};

use super::{AclChange, Requester};
use crate::principal::Principal;

/// The principal of entries for everybody.
const EVERYBODY: &str = "User:*";

/// The entries for one resource type.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct AclIndex {
    /// By principal.
    callers: OrdMap<Arc<str>, Hosts>,
    /// The number of entries, of all principals.
    named: ByName<usize>,
}

/// The entries of one principal.
#[derive(Clone, Default, PartialEq, Debug)]
struct Hosts {
    patterns: OrdMap<AclHost, Patterns>,
    prefix_lengths: Lengths<u8>,
}

/// The number of entries for each length of a prefix. A lookup takes one step for each length, however many prefixes
/// there are.
#[derive(Clone, Default, PartialEq, Debug)]
struct Lengths<L>(BTreeMap<L, usize>);

impl<L: Ord + Copy> Lengths<L> {
    fn apply(&mut self, change: AclChange, length: L) {
        let count = self.0.entry(length).or_default();
        change.count(count);
        if *count == 0 {
            self.0.remove(&length);
        }
    }

    /// The longest comes first.
    fn up_to(&self, max: L) -> impl Iterator<Item = L> {
        self.0.range(..=max).rev().map(|(length, _)| *length)
    }
}

impl Hosts {
    fn matching(&self, address: IpAddr) -> impl Iterator<Item = &Patterns> {
        let subnets =
            self.prefix_lengths.up_to(u8::MAX).filter_map(move |length| AclHost::subnet_of(address, length));
        subnets.chain([AclHost::ALL]).filter_map(|host| self.patterns.get(&host))
    }
}

impl AclIndex {
    pub(super) fn apply(&mut self, change: AclChange, acl: &Acl) {
        self.named.update(change, acl, |count| change.count(count));
        // An invalid host matches nobody, but the entry still names the resource.
        let Some(host) = AclHost::parse(&acl.host) else { return };
        update(&mut self.callers, acl.principal.clone(), |hosts| {
            if let Some(length) = host.prefix_length() {
                hosts.prefix_lengths.apply(change, length);
            }
            update(&mut hosts.patterns, host, |patterns| patterns.apply(change, acl));
        });
    }

    /// The entries for a caller: its own, its groups' and everybody's, for all hosts that include its address.
    pub(super) fn callers(&self, requester: Requester<'_>, host: IpAddr) -> impl Iterator<Item = &Patterns> {
        [requester.user.as_str(), EVERYBODY]
            .into_iter()
            .chain(requester.groups.unwrap_or_default().iter().map(Principal::as_str))
            .filter_map(move |principal| self.callers.get(principal))
            .flat_map(move |hosts| hosts.matching(host))
    }

    /// Whether any entry names this resource, for any principal.
    pub(super) fn names(&self, name: &str) -> bool {
        self.named.matching(name).any(|count| *count > 0)
    }

    /// Whether any entry names all resources, for any principal.
    pub(super) fn names_all(&self) -> bool {
        self.named.all > 0
    }
}

/// Whether an entry names all resources of its type.
pub(super) fn is_for_all(acl: &Acl) -> bool {
    match acl.pattern {
        PatternType::Literal => &*acl.name == ANY,
        PatternType::Prefixed => acl.name.is_empty(),
    }
}

/// Sorted entries by the resources that they name.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Patterns(ByName<Vec<Acl>>);

impl Patterns {
    fn apply(&mut self, change: AclChange, acl: &Acl) {
        self.0.update(change, acl, |acls| match (change, acls.binary_search(acl)) {
            (AclChange::Added, Ok(at) | Err(at)) => acls.insert(at, acl.clone()),
            (AclChange::Removed, at) => drop(acls.remove(at.expect("only an added entry is removed"))),
        });
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Acl> {
        let ByName { all, literal, prefixed, .. } = &self.0;
        iter::once(all).chain(literal.values()).chain(prefixed.values()).flatten()
    }

    /// The entries that apply to the resource `name`, the most specific ones first.
    pub(super) fn matching<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Acl> {
        self.0.matching(name).flatten().inspect(|_| step())
    }

    /// The entries that apply to all resources whose names begin with `start`.
    pub(super) fn matching_prefix<'a>(&'a self, start: &str) -> impl Iterator<Item = &'a Acl> {
        self.0.matching_prefix(start).flatten().inspect(|_| step())
    }
}

/// A value for each pattern of names.
#[derive(Clone, Default, PartialEq, Debug)]
struct ByName<V: Clone> {
    all: V,
    literal: OrdMap<Arc<str>, V>,
    prefixed: OrdMap<Arc<str>, V>,
    prefix_lengths: Lengths<usize>,
}

impl<V: Clone + Default + PartialEq> ByName<V> {
    fn update(&mut self, change: AclChange, acl: &Acl, apply: impl FnOnce(&mut V)) {
        match acl.pattern {
            _ if is_for_all(acl) => apply(&mut self.all),
            PatternType::Literal => update(&mut self.literal, acl.name.clone(), apply),
            PatternType::Prefixed => {
                self.prefix_lengths.apply(change, acl.name.len());
                update(&mut self.prefixed, acl.name.clone(), apply);
            }
        }
    }

    fn matching<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a V> {
        self.literal.get(name).into_iter().chain(self.matching_prefix(name))
    }

    /// The values for the prefixes of `name`, the longest first, and then the one for all names.
    fn matching_prefix<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a V> {
        let lengths = self.prefix_lengths.up_to(name.len()).inspect(|_| step());
        let prefixes = lengths.filter_map(|length| self.prefixed.get(name.get(..length)?));
        prefixes.chain([&self.all])
    }
}

/// Changes a value of a map in which absence stands for the default.
fn update<K: Ord + Clone, V: Clone + Default + PartialEq>(
    map: &mut OrdMap<K, V>,
    key: K,
    change: impl FnOnce(&mut V),
) {
    let value = map.entry(key.clone()).or_default();
    change(value);
    if *value == V::default() {
        map.remove(&key);
    }
}

#[cfg(test)]
thread_local! {
    /// The number of steps of all lookups so far: entries, and searches for a prefix.
    pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Counts a step for the tests.
fn step() {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1);
}
