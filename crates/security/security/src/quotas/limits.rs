//! Finds the quota of a client: the most specific one that is set, in Kafka's order of precedence. It also
//! determines who shares it: a user's quota applies to all its clients together, that of a client id to all
//! clients with this id.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use vltava_model::access::{QuotaEntity, QuotaKey};

/// The user and the client id of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaClient<'a> {
    /// The user's name, without `User:`.
    pub user: &'a str,
    /// The client id.
    pub id: &'a str,
}

/// Whose usage counts together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    /// The clients with this id of this user.
    UserAndClient,
    /// All clients of the user.
    User,
    /// All clients with this id, whoever their users are.
    Client,
}

/// All configured quotas. A changed copy shares all other quotas.
#[derive(Clone, Default, Debug)]
pub struct QuotaLimits {
    clients: BTreeMap<QuotaKey, ClientLimits>,
    connections: WithDefault<IpAddr, f64>,
}

/// The quotas of clients for one resource.
#[derive(Clone, Default, Debug)]
struct ClientLimits {
    users: WithDefault<Arc<str>, UserLimits>,
    clients: WithDefault<Arc<str>, f64>,
}

/// The quotas of a user, or the default for users.
#[derive(Clone, Default, Debug)]
struct UserLimits {
    own: Option<f64>,
    clients: WithDefault<Arc<str>, f64>,
}

/// Values for some names, and a default for all others.
#[derive(Clone, Debug)]
struct WithDefault<K: Ord + Clone, V: Clone> {
    named: OrdMap<K, V>,
    default: Option<V>,
}

impl<K: Ord + Clone, V: Clone> Default for WithDefault<K, V> {
    fn default() -> Self {
        Self { named: OrdMap::new(), default: None }
    }
}

impl<K: Ord + Clone, V: Clone> WithDefault<K, V> {
    fn get(&self, name: Option<&K>) -> Option<&V> {
        name.map_or(self.default.as_ref(), |name| self.named.get(name))
    }

    fn set(&mut self, name: Option<K>, value: Option<V>) {
        match (name, value) {
            (Some(name), Some(value)) => drop(self.named.insert(name, value)),
            (Some(name), None) => drop(self.named.remove(&name)),
            (None, value) => self.default = value,
        }
    }

    fn is_empty(&self) -> bool {
        self.named.is_empty() && self.default.is_none()
    }
}

impl QuotaLimits {
    /// Sets the quota of an entity, in units per second, or removes it. Ignores entities that can't have the quota,
    /// and invalid addresses: controllers accept neither.
    pub fn set(&mut self, entity: QuotaEntity, key: QuotaKey, limit: Option<f64>) {
        match entity {
            _ if !key.applies_to(&entity) => {}
            QuotaEntity::Ip(None) => self.connections.set(None, limit),
            QuotaEntity::Ip(Some(address)) => {
                if let Ok(address) = address.parse::<IpAddr>() {
                    self.connections.set(Some(address.to_canonical()), limit);
                }
            }
            QuotaEntity::Client { user: None, client_id } => {
                if let Some(client_id) = client_id {
                    self.clients.entry(key).or_default().clients.set(client_id, limit);
                }
            }
            QuotaEntity::Client { user: Some(name), client_id } => {
                let users = &mut self.clients.entry(key).or_default().users;
                let mut user = users.get(name.as_ref()).cloned().unwrap_or_default();
                match client_id {
                    Some(client_id) => user.clients.set(client_id, limit),
                    None => user.own = limit,
                }
                users.set(name, (user.own.is_some() || !user.clients.is_empty()).then_some(user));
            }
        }
    }

    /// The quota of a client for a resource, and who shares it.
    pub(super) fn of_client(&self, key: QuotaKey, client: QuotaClient<'_>) -> Option<(f64, Scope)> {
        let limits = self.clients.get(&key)?;
        let of_id =
            |clients: &WithDefault<Arc<str>, f64>| clients.named.get(client.id).copied().or(clients.default);
        let of_user = |user: &UserLimits| {
            let of_client = of_id(&user.clients).map(|limit| (limit, Scope::UserAndClient));
            of_client.or_else(|| Some((user.own?, Scope::User)))
        };
        let by_name = limits.users.named.get(client.user).and_then(of_user);
        by_name
            .or_else(|| limits.users.default.as_ref().and_then(of_user))
            .or_else(|| Some((of_id(&limits.clients)?, Scope::Client)))
    }

    /// How many connections an address may open per second.
    pub(super) fn of_address(&self, address: IpAddr) -> Option<f64> {
        self.connections.named.get(&address).copied().or(self.connections.default)
    }
}

impl FromIterator<(QuotaEntity, QuotaKey, f64)> for QuotaLimits {
    fn from_iter<I: IntoIterator<Item = (QuotaEntity, QuotaKey, f64)>>(quotas: I) -> Self {
        let mut limits = Self::default();
        for (entity, key, limit) in quotas {
            limits.set(entity, key, Some(limit));
        }
        limits
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::access::QuotaKey::{ConnectionCreationRate, ProducerByteRate};

    use super::*;

    /// An entity by two words, the user and the client id: `-` for none, `*` for the default.
    fn entity(text: &str) -> QuotaEntity {
        let mut words = text.split(' ').map(|word| match word {
            "-" => None,
            "*" => Some(None),
            name => Some(Some(name.into())),
        });
        QuotaEntity::Client { user: words.next().unwrap(), client_id: words.next().unwrap() }
    }

    #[test]
    fn the_most_exact_quota_holds() {
        let order = ["ann app", "ann *", "ann -", "* app", "* *", "* -", "- app", "- *"];
        let scopes = [
            Scope::UserAndClient,
            Scope::UserAndClient,
            Scope::User,
            Scope::UserAndClient,
            Scope::UserAndClient,
            Scope::User,
            Scope::Client,
            Scope::Client,
        ];
        let client = QuotaClient { user: "ann", id: "app" };
        let quotas = (0..order.len()).map(|number| (entity(order[number]), ProducerByteRate, number as f64));
        let mut limits: QuotaLimits = quotas.collect();
        for (first, scope) in scopes.into_iter().enumerate() {
            assert_eq!(limits.of_client(ProducerByteRate, client), Some((first as f64, scope)));
            limits.set(entity(order[first]), ProducerByteRate, None);
        }
        assert_eq!(limits.of_client(ProducerByteRate, client), None);
        assert!(limits.clients[&ProducerByteRate].users.is_empty(), "removed quotas take no memory");
    }

    #[test]
    fn a_client_without_a_quota_gets_the_default() {
        let quotas =
            [("* -", 1.0), ("- *", 2.0), ("* *", 3.0), ("ann -", 4.0), ("ann app", 5.0), ("bob *", 6.0)];
        let limits: QuotaLimits =
            quotas.into_iter().map(|(who, limit)| (entity(who), ProducerByteRate, limit)).collect();
        let limit = |user, id| limits.of_client(ProducerByteRate, QuotaClient { user, id }).unwrap().0;
        assert_eq!(
            [limit("ann", "app"), limit("ann", "x"), limit("bob", "app"), limit("eve", "app")],
            [5.0, 4.0, 6.0, 3.0]
        );
        assert_eq!(limit("eve", ""), 3.0, "nobody escapes by having no name");
        assert_eq!(
            limits.of_client(QuotaKey::ConsumerByteRate, QuotaClient { user: "ann", id: "app" }),
            None
        );
    }

    #[test]
    fn an_address_has_its_own_quota_or_the_default() {
        let ip = |address: &str| QuotaEntity::Ip(Some(address.into()));
        let own = (ip("10.0.0.1"), ConnectionCreationRate, 5.0);
        let limit = |limits: &QuotaLimits, address: &str| limits.of_address(address.parse().unwrap());
        let limits = QuotaLimits::from_iter([own.clone()]);
        assert_eq!((limit(&limits, "10.0.0.1"), limit(&limits, "10.0.0.2")), (Some(5.0), None));
        let limits = QuotaLimits::from_iter([
            own,
            (QuotaEntity::Ip(None), ConnectionCreationRate, 9.0),
            (ip("somewhere"), ConnectionCreationRate, 1.0),
            (ip("10.0.0.2"), ProducerByteRate, 1.0),
        ]);
        assert_eq!((limit(&limits, "10.0.0.1"), limit(&limits, "10.0.0.2")), (Some(5.0), Some(9.0)));
    }
}
