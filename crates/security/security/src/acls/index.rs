//! The access control entries for one resource type, by caller and resource name. A decision reads only the
//! entries that apply to it; all others cost only the steps of a binary search.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use vltava_model::access::acl::ANY;
use vltava_model::access::{Acl, AclHost, PatternType};

use super::Requester;
use crate::principal::Principal;

/// The principal of entries for everybody.
const EVERYBODY: &str = "User:*";

/// The entries for one resource type.
#[derive(Debug)]
pub(super) struct AclIndex {
    /// By principal.
    callers: BTreeMap<Arc<str>, Hosts>,
    named: Names,
}

/// The entries of one principal.
#[derive(Debug)]
struct Hosts {
    patterns: BTreeMap<AclHost, Patterns>,
    /// Those that the hosts have, the longest first. A lookup takes one step for each, however many subnets there are.
    prefix_lengths: Vec<u8>,
}

impl Hosts {
    fn new(acls: BTreeMap<AclHost, Vec<Acl>>) -> Self {
        let lengths = BTreeSet::from_iter(acls.keys().filter_map(|host| host.prefix_length()));
        Self {
            patterns: acls.into_iter().map(|(host, acls)| (host, Patterns::new(acls))).collect(),
            prefix_lengths: lengths.into_iter().rev().collect(),
        }
    }

    fn matching(&self, address: IpAddr) -> impl Iterator<Item = &Patterns> {
        let subnets =
            self.prefix_lengths.iter().filter_map(move |length| AclHost::subnet_of(address, *length));
        subnets.chain([AclHost::ALL]).filter_map(|host| self.patterns.get(&host))
    }
}

impl AclIndex {
    pub(super) fn new(acls: Vec<Acl>) -> Self {
        let named = Names::new(&acls);
        let mut callers: BTreeMap<Arc<str>, BTreeMap<_, Vec<Acl>>> = BTreeMap::new();
        for acl in acls {
            // An invalid host matches nobody, but the entry still names the resource.
            if let Some(host) = AclHost::parse(&acl.host) {
                callers.entry(acl.principal.clone()).or_default().entry(host).or_default().push(acl);
            }
        }
        let callers = callers.into_iter().map(|(principal, acls)| (principal, Hosts::new(acls)));
        Self { callers: callers.collect(), named }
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
        self.named.contain(name)
    }

    /// Whether any entry names all resources, for any principal.
    pub(super) fn names_all(&self) -> bool {
        self.named.all
    }
}

/// Whether an entry names all resources of its type.
pub(super) fn is_for_all(acl: &Acl) -> bool {
    match acl.pattern {
        PatternType::Literal => &*acl.name == ANY,
        PatternType::Prefixed => acl.name.is_empty(),
    }
}

/// Entries by the resources that they name.
#[derive(Debug)]
pub(super) struct Patterns {
    /// Entries for all resources.
    for_all: Vec<Acl>,
    /// All other entries, sorted by name.
    named: Vec<Pattern>,
}

/// The entries with one name.
#[derive(Debug)]
struct Pattern {
    name: Arc<str>,
    literal: Vec<Acl>,
    prefixed: Vec<Acl>,
    /// The index of the longest proper prefix of this name that has prefixed entries.
    ///
    /// Prefixes of a text are sorted before it, and all names between them have the same prefix. So the last
    /// name up to a text, and then these links, lead to all prefixes of the text.
    shorter: Option<usize>,
}

impl Patterns {
    fn new(mut acls: Vec<Acl>) -> Self {
        acls.sort_by(|a, b| a.name.cmp(&b.name));
        let mut for_all = Vec::new();
        let mut named: Vec<Pattern> = Vec::new();
        // The prefixes of the latest name, by length.
        let mut open: Vec<usize> = Vec::new();
        for acl in acls {
            if is_for_all(&acl) {
                for_all.push(acl);
                continue;
            }
            if named.last().is_none_or(|last| last.name != acl.name) {
                if named.last().is_some_and(|last| !last.prefixed.is_empty()) {
                    open.push(named.len() - 1);
                }
                while open.pop_if(|prefix| !acl.name.starts_with(&*named[*prefix].name)).is_some() {}
                let shorter = open.last().copied();
                named.push(Pattern { name: acl.name.clone(), literal: vec![], prefixed: vec![], shorter });
            }
            if let Some(pattern) = named.last_mut() {
                match acl.pattern {
                    PatternType::Literal => pattern.literal.push(acl),
                    PatternType::Prefixed => pattern.prefixed.push(acl),
                }
            }
        }
        Self { for_all, named }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Acl> {
        self.for_all
            .iter()
            .chain(self.named.iter().flat_map(|named| named.literal.iter().chain(&named.prefixed)))
    }

    /// The entries that apply to the resource `name`, the most specific ones first.
    pub(super) fn matching<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Acl> {
        let last = self.last_up_to(name);
        let literal = last.map(|last| &self.named[last]).filter(|last| *last.name == *name);
        literal
            .into_iter()
            .flat_map(|pattern| &pattern.literal)
            .inspect(|_| step())
            .chain(self.prefix_matches(last, name))
    }

    /// The entries that apply to all resources whose names begin with `start`.
    pub(super) fn matching_prefix<'a>(&'a self, start: &str) -> impl Iterator<Item = &'a Acl> {
        self.prefix_matches(self.last_up_to(start), start)
    }

    /// The index of the last name that is not greater.
    fn last_up_to(&self, name: &str) -> Option<usize> {
        let after = self.named.partition_point(|pattern| {
            step();
            *pattern.name <= *name
        });
        after.checked_sub(1)
    }

    /// The prefixed entries for prefixes of `name`, and those for all resources. `last` is from
    /// [`Self::last_up_to`].
    fn prefix_matches<'a>(&'a self, last: Option<usize>, name: &str) -> impl Iterator<Item = &'a Acl> {
        iter::successors(last, move |pattern| self.named[*pattern].shorter)
            .map(move |pattern| &self.named[pattern])
            .inspect(|_| step())
            .filter(move |pattern| name.starts_with(&*pattern.name))
            .flat_map(|pattern| &pattern.prefixed)
            .chain(&self.for_all)
            .inspect(|_| step())
    }
}

/// All names in the entries of one resource type.
#[derive(Default, Debug)]
struct Names {
    all: bool,
    literal: Vec<Arc<str>>,
    /// None is a prefix of another one, so only the last one up to a name can be its prefix.
    prefixes: Vec<Arc<str>>,
}

impl Names {
    fn new(acls: &[Acl]) -> Self {
        let mut names = Self::default();
        for acl in acls {
            match acl.pattern {
                _ if is_for_all(acl) => names.all = true,
                PatternType::Literal => names.literal.push(acl.name.clone()),
                PatternType::Prefixed => names.prefixes.push(acl.name.clone()),
            }
        }
        names.literal.sort();
        names.literal.dedup();
        names.prefixes.sort();
        names.prefixes.dedup_by(|longer, shorter| longer.starts_with(&**shorter));
        names
    }

    fn contain(&self, name: &str) -> bool {
        let last = |names: &[Arc<str>]| {
            let after = names.partition_point(|other| {
                step();
                **other <= *name
            });
            after.checked_sub(1)
        };
        self.all
            || last(&self.literal).is_some_and(|last| *self.literal[last] == *name)
            || last(&self.prefixes).is_some_and(|last| name.starts_with(&*self.prefixes[last]))
    }
}

#[cfg(test)]
thread_local! {
    /// The number of steps of all lookups so far: entries, patterns, and names in binary searches.
    pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Counts a step for the tests.
fn step() {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1);
}
