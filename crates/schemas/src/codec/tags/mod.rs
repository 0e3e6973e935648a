//! Reads and changes the inline tags of records and fields, by which rules select what they mask or encrypt.
//!
//! Each format lists the places of its text that can have tags. The texts must be as [`super::analyze`] returns them.

mod avro;
mod json_node;
mod json_schema;
mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::json_node::Node;
use super::text_edit::{self, Edit};
use super::{InvalidSchema, SchemaKind, SchemaTexts, Validation, analyze};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum EntityType {
    #[serde(rename = "sr_record", alias = "SR_RECORD")]
    Record,
    #[serde(rename = "sr_field", alias = "SR_FIELD")]
    Field,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Entity {
    #[serde(rename = "entityPath")]
    pub path: String,
    #[serde(rename = "entityType")]
    pub kind: EntityType,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntityTags {
    #[serde(rename = "schemaEntity")]
    pub entity: Entity,
    pub tags: Vec<String>,
}

/// Removals are applied last.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct TagChanges {
    /// The tags of the previous version, if they are propagated.
    pub inherited: Option<Vec<EntityTags>>,
    pub additions: Vec<EntityTags>,
    pub removals: Vec<EntityTags>,
}

#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Outline {
    pub tagged: Vec<EntityTags>,
    pub top_level_fields: BTreeSet<String>,
}

/// Returns the edits that give a site exactly these tags.
type TagWriter<'a> = Box<dyn Fn(&[String]) -> Vec<Edit> + 'a>;

/// A record or a field in the text.
struct Site<'a> {
    entity: Entity,
    /// Another name that requests can use.
    alias: Entity,
    tags: Vec<String>,
    write: TagWriter<'a>,
}

#[derive(Default)]
struct Sites<'a> {
    all: Vec<Site<'a>>,
    top_level_fields: BTreeSet<String>,
}

impl EntityType {
    fn at(self, path: &str) -> Entity {
        Entity { path: path.trim_start_matches('.').to_owned(), kind: self }
    }
}

fn sites(kind: SchemaKind, text: &str) -> Result<Sites<'_>, InvalidSchema> {
    Ok(match kind {
        SchemaKind::Avro => avro::sites(&Node::parse(text)),
        SchemaKind::Protobuf => protobuf::sites(text)?,
        SchemaKind::JsonSchema | SchemaKind::ConnectJson => json_schema::sites(&Node::parse(text)),
    })
}

pub fn outline(schema: &SchemaTexts) -> Result<Outline, InvalidSchema> {
    let text = analyze(schema, Validation::Lenient)?.text;
    let Sites { all, top_level_fields } = sites(schema.kind, &text)?;
    let tagged = all.into_iter().filter(|site| !site.tags.is_empty());
    Ok(Outline {
        tagged: tagged.map(|site| EntityTags { entity: site.entity, tags: site.tags }).collect(),
        top_level_fields,
    })
}

/// Returns the new text. A tag without a place is an error, because its rule would silently stop applying.
pub fn change(schema: &SchemaTexts, changes: &TagChanges) -> Result<String, InvalidSchema> {
    let text = analyze(schema, Validation::Lenient)?.text;
    let sites = sites(schema.kind, &text)?.all;
    let index = SiteIndex::new(&sites);
    let mut tags = Vec::from_iter(sites.iter().map(|site| site.tags.clone()));
    let removed = BTreeSet::from_iter(
        changes.removals.iter().flat_map(|it| it.tags.iter().map(|tag| (&it.entity, tag))),
    );
    for old in changes.inherited.iter().flatten() {
        if old.tags.iter().any(|tag| !removed.contains(&(&old.entity, tag))) {
            let remedy = "it has tags in the previous version, so list them in schemaTagsToRemove";
            tags[index.find(&old.entity, remedy)?].extend_from_slice(&old.tags);
        }
    }
    let remedy = format!("its paths look like `{:.80}`", sites.last().map_or("", |site| &site.entity.path));
    for addition in &changes.additions {
        tags[index.find(&addition.entity, &remedy)?].extend_from_slice(&addition.tags);
    }
    for removal in &changes.removals {
        match index.find(&removal.entity, &remedy) {
            Ok(site) => tags[site].retain(|tag| !removed.contains(&(&removal.entity, tag))),
            // It may name a field that only an earlier version has.
            Err(_) if changes.inherited.is_some() => {}
            Err(error) => return Err(error),
        }
    }
    let mut edits = Vec::new();
    for (site, mut tags) in sites.iter().zip(tags).filter(|(site, tags)| site.tags != *tags) {
        let mut seen = BTreeSet::new();
        tags.retain(|tag| seen.insert(tag.clone()));
        if tags != site.tags {
            edits.extend((site.write)(&tags));
        }
    }
    Ok(text_edit::apply(&text, edits))
}

#[derive(Default)]
struct SiteIndex<'a> {
    by_entity: BTreeMap<&'a Entity, Vec<usize>>,
    by_alias: BTreeMap<&'a Entity, Vec<usize>>,
}

impl<'a> SiteIndex<'a> {
    fn new(sites: &'a [Site<'_>]) -> Self {
        let mut index = Self::default();
        for (position, site) in sites.iter().enumerate() {
            index.by_entity.entry(&site.entity).or_default().push(position);
            index.by_alias.entry(&site.alias).or_default().push(position);
        }
        index
    }

    fn find(&self, entity: &Entity, remedy: &str) -> Result<usize, InvalidSchema> {
        let entity = entity.kind.at(&entity.path);
        let count = match self.by_entity.get(&entity).or(self.by_alias.get(&entity)).map(Vec::as_slice) {
            Some([position]) => return Ok(*position),
            Some(_) => "more than one",
            None => "no",
        };
        let kind = if entity.kind == EntityType::Field { "field" } else { "record" };
        Err(InvalidSchema::new(format!(
            "the schema has {count} {kind} `{:.150}` to tag; {remedy}",
            entity.path
        )))
    }
}
