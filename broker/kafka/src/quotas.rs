//! DescribeClientQuotas and AlterClientQuotas: quotas of users, client ids and addresses, under Kafka's
//! names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::requests::access::{self, Freshness};
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData as RequestEntity, EntryData as RequestEntry,
};
use vltava_kafka::messages::alter_client_quotas_response::{self as altered, AlterClientQuotasResponse};
use vltava_kafka::messages::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use vltava_kafka::messages::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};
use vltava_model::access::{QuotaEntity, QuotaKey};
use vltava_model::{ErrorCode, Refusal};

use super::context::Context;
use super::errors;

/// Kafka's entity types.
const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

fn invalid(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

/// An entity's names by entity type; `None` is the type's default entity.
fn names(entity: &QuotaEntity) -> BTreeMap<&'static str, Option<&str>> {
    let parts = match entity {
        QuotaEntity::Ip(address) => [(IP, Some(address)), (USER, None)],
        QuotaEntity::Client { user, client_id } => [(USER, user.as_ref()), (CLIENT_ID, client_id.as_ref())],
    };
    parts.into_iter().filter_map(|(kind, name)| Some((kind, name?.as_deref()))).collect()
}

/// The names that a filter matches for one entity type.
enum NameFilter {
    /// This name, or the default entity.
    Exact(Option<String>),
    Any,
}

fn filter(components: Vec<ComponentData>) -> Result<BTreeMap<String, NameFilter>, Refusal> {
    let mut filters = BTreeMap::new();
    for ComponentData { entity_type: kind, match_type, r#match: name } in components {
        if ![USER, CLIENT_ID, IP].contains(&&*kind) {
            let message = format!("entities of type {kind:?} are unknown: there are user, client-id and ip");
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
        }
        let names = match (match_type, name) {
            (0, Some(name)) => NameFilter::Exact(Some(name)),
            (1, None) => NameFilter::Exact(None),
            (2, None) => NameFilter::Any,
            (other, _) => {
                return Err(invalid(format!("match type {other} is unknown, or does not go with the name")));
            }
        };
        if filters.insert(kind, names).is_some() {
            return Err(invalid("the filter has a type of entity more than once".to_owned()));
        }
    }
    if filters.contains_key(IP) && filters.len() > 1 {
        return Err(invalid("an ip entity cannot be combined with a user or client-id".to_owned()));
    }
    Ok(filters)
}

fn matches(filters: &BTreeMap<String, NameFilter>, is_strict: bool, entity: &QuotaEntity) -> bool {
    let names = names(entity);
    let has = |(kind, name_filter): (&String, &NameFilter)| match (names.get(&**kind), name_filter) {
        (None, _) => false,
        (Some(_), NameFilter::Any) => true,
        (Some(name), NameFilter::Exact(expected)) => *name == expected.as_deref(),
    };
    filters.iter().all(has) && (!is_strict || names.len() == filters.len())
}

/// Returns the quotas of the entities that match a filter.
pub async fn describe(
    context: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let found = access::describe_quotas(&context.state, &context.caller, Freshness::Known)
        .and_then(|quotas| Ok((quotas, filter(request.components)?)));
    let (quotas, filters) = match found {
        Ok(found) => found,
        Err(refusal) => {
            return DescribeClientQuotasResponse {
                error_code: errors::code(&refusal),
                error_message: Some(refusal.message),
                entries: None,
                ..DescribeClientQuotasResponse::default()
            };
        }
    };
    let mut entities: BTreeMap<QuotaEntity, Vec<ValueData>> = BTreeMap::new();
    for (entity, key, value) in quotas {
        if matches(&filters, request.strict, &entity) {
            let value = ValueData { key: key.name().to_owned(), value };
            entities.entry(entity).or_default().push(value);
        }
    }
    DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(entities.into_iter().map(describe_entry).collect()),
        ..DescribeClientQuotasResponse::default()
    }
}

fn describe_entry((entity, values): (QuotaEntity, Vec<ValueData>)) -> EntryData {
    EntryData {
        entity: names(&entity)
            .into_iter()
            .map(|(kind, name): (&str, Option<&str>)| EntityData {
                entity_type: kind.to_owned(),
                entity_name: name.map(str::to_owned),
            })
            .collect(),
        values,
    }
}

fn entity(parts: &[RequestEntity]) -> Result<QuotaEntity, Refusal> {
    let mut user = None;
    let mut client_id = None;
    let mut ip = None;
    for RequestEntity { entity_type: kind, entity_name: name } in parts {
        let place = match &**kind {
            USER => &mut user,
            CLIENT_ID => &mut client_id,
            IP => &mut ip,
            _ => return Err(invalid(format!("entities of type {kind:?} are unknown"))),
        };
        if name.as_deref() == Some("") {
            return Err(invalid(format!("the name of the {kind} is empty: null stands for the default")));
        }
        if place.replace(name.as_deref().map(Arc::from)).is_some() {
            return Err(invalid(format!("an entity can have at most one {kind}")));
        }
    }
    match (user, client_id, ip) {
        (None, None, Some(address)) => Ok(QuotaEntity::Ip(address)),
        (_, _, Some(_)) => {
            Err(invalid("an ip entity cannot be combined with a user or client-id".to_owned()))
        }
        (None, None, None) => Err(invalid("an entity must have a user, a client-id or an ip".to_owned())),
        (user, client_id, None) => Ok(QuotaEntity::Client { user, client_id }),
    }
}

type QuotaChange = (QuotaEntity, QuotaKey, Option<f64>);

fn changes(requested: &RequestEntry) -> Result<Vec<QuotaChange>, Refusal> {
    let entity = entity(&requested.entity)?;
    let mut changed = BTreeSet::new();
    let change = |op: &vltava_kafka::messages::alter_client_quotas_request::OpData| {
        let key = QuotaKey::from_name(&op.key).filter(|key| key.applies_to(&entity));
        let key = key.ok_or_else(|| invalid(format!("there is no quota {:?} for this entity", op.key)))?;
        if !changed.insert(key) {
            return Err(invalid(format!("{} is changed more than once", op.key)));
        }
        Ok((entity.clone(), key, (!op.remove).then_some(op.value)))
    };
    requested.ops.iter().map(change).collect()
}

/// Sets and removes quotas, atomically for each entity.
pub async fn alter(context: &Context, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let mut entries = Vec::with_capacity(request.entries.len());
    for requested in request.entries {
        let state = &context.state;
        let caller = &context.caller;
        let done = match changes(&requested) {
            Ok(changes) => access::alter_quotas(state, caller, changes, request.validate_only).await,
            // An authorisation error takes precedence.
            Err(invalid) => authorise(caller, Operation::AlterConfigs, &Resource::Cluster).and(Err(invalid)),
        };
        let (error_code, error_message) = errors::code_and_message(&done);
        let entity = requested
            .entity
            .into_iter()
            .map(|part: RequestEntity| altered::EntityData {
                entity_type: part.entity_type,
                entity_name: part.entity_name,
            })
            .collect();
        entries.push(altered::EntryData { error_code, error_message, entity });
    }
    AlterClientQuotasResponse { entries, ..AlterClientQuotasResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(user: Option<Option<&str>>, client_id: Option<Option<&str>>) -> QuotaEntity {
        let name = |name: Option<&str>| name.map(Arc::from);
        QuotaEntity::Client { user: user.map(name), client_id: client_id.map(name) }
    }

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        let entity_type = kind.to_owned();
        let r#match = name.map(str::to_owned);
        ComponentData { entity_type, match_type, r#match }
    }

    #[test]
    fn a_filter_finds_entities_by_their_names() {
        let entities = [
            client(Some(Some("ann")), None),
            client(Some(Some("ann")), Some(Some("app"))),
            client(Some(None), None),
            client(None, Some(Some("app"))),
            QuotaEntity::Ip(Some("10.0.0.1".into())),
        ];
        let found = |components: Vec<ComponentData>, is_strict| {
            let filters = filter(components).expect("it is a filter");
            let found =
                entities.iter().enumerate().filter(|(_, entity)| matches(&filters, is_strict, entity));
            found.map(|(place, _)| place).collect::<Vec<_>>()
        };
        assert_eq!(found(vec![], false), [0, 1, 2, 3, 4]);
        assert_eq!(found(vec![component(USER, 0, Some("ann"))], false), [0, 1]);
        assert_eq!(found(vec![component(USER, 0, Some("ann"))], true), [0]);
        assert_eq!(found(vec![component(USER, 1, None)], false), [2]);
        assert_eq!(found(vec![component(USER, 2, None)], true), [0, 2]);
        assert_eq!(found(vec![component(USER, 2, None), component(CLIENT_ID, 2, None)], true), [1]);
        assert_eq!(found(vec![component(IP, 2, None)], false), [4]);
    }

    #[test]
    fn a_filter_that_contradicts_itself_is_refused() {
        let refused = |components| filter(components).map(drop).map_err(|refusal| refusal.code);
        let user = || component(USER, 2, None);
        let invalid = Err(ErrorCode::InvalidRequest);
        assert_eq!(refused(vec![user(), user()]), invalid);
        assert_eq!(refused(vec![user(), component(IP, 2, None)]), invalid);
        assert_eq!(refused(vec![component(USER, 0, None)]), invalid);
        assert_eq!(refused(vec![component(USER, 1, Some("ann"))]), invalid);
        assert_eq!(refused(vec![component("group", 2, None)]), Err(ErrorCode::UnsupportedVersion));
    }

    #[test]
    fn a_change_names_an_entity_and_quotas_that_it_can_have() {
        use vltava_kafka::messages::alter_client_quotas_request::OpData;
        let part = |kind: &str, name: Option<&str>| RequestEntity {
            entity_type: kind.to_owned(),
            entity_name: name.map(str::to_owned),
        };
        let op = |key: &str, remove| OpData { key: key.to_owned(), value: 5.0, remove };
        let read = |entity: Vec<RequestEntity>, ops: Vec<OpData>| {
            changes(&RequestEntry { entity, ops }).map_err(|refusal| refusal.code)
        };
        let ann = part(USER, Some("ann"));
        let app = part(CLIENT_ID, None);
        let rate = op("producer_byte_rate", false);
        let gone = op("consumer_byte_rate", true);
        let of_both = client(Some(Some("ann")), Some(None));
        assert_eq!(
            read(vec![ann.clone(), app], vec![rate.clone(), gone]),
            Ok(vec![
                (of_both.clone(), QuotaKey::ProducerByteRate, Some(5.0)),
                (of_both, QuotaKey::ConsumerByteRate, None)
            ])
        );
        let invalid = Err(ErrorCode::InvalidRequest);
        assert_eq!(read(vec![], vec![rate.clone()]), invalid);
        assert_eq!(read(vec![ann.clone(), part(IP, None)], vec![rate.clone()]), invalid);
        assert_eq!(read(vec![part(USER, Some(""))], vec![rate.clone()]), invalid);
        assert_eq!(read(vec![ann.clone()], vec![rate.clone(), rate.clone()]), invalid);
        assert_eq!(read(vec![part(IP, None)], vec![rate]), invalid, "an address has no such quota");
        assert_eq!(read(vec![ann], vec![op("speed", false)]), invalid);
    }
}
