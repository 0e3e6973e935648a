//! The subschemas of a JSON Schema, with Confluent's paths such as `object.lines.array.object.price`.

use super::EntityType::{Field, Record};
use super::Sites;
use super::json_node::Node;

const COMBINATIONS: [&str; 3] = ["allOf", "anyOf", "oneOf"];

pub fn sites(root: &Node<'_>) -> Sites<'static> {
    let names = root.children_of("properties").iter().map(|property| property.name.clone());
    let mut sites = Sites { all: Vec::new(), top_level_fields: names.collect() };
    visit(root, "", false, &mut sites);
    sites
}

fn visit(node: &Node<'_>, path: &str, is_property: bool, sites: &mut Sites<'static>) {
    if !node.is_object() {
        for (index, item) in node.children.iter().enumerate() {
            visit(item, &format!("{path}.{index}"), false, sites);
        }
        return;
    }
    let field = Field.at(path);
    let record = Record.at(&format!("{path}.object"));
    sites.all.push(if is_property { node.site(field, record) } else { node.site(record, field) });
    for member in &node.children {
        match member.name.as_str() {
            "properties" => {
                for property in &member.children {
                    visit(property, &format!("{path}.object.{}", property.name), true, sites);
                }
            }
            keyword @ ("definitions" | "$defs" | "patternProperties" | "dependencies"
            | "dependentSchemas") => {
                for child in &member.children {
                    visit(child, &format!("{path}.object.{keyword}.{}", child.name), false, sites);
                }
            }
            keyword if COMBINATIONS.contains(&keyword) => {
                let mut branches = Vec::from_iter(&member.children);
                branches.sort_by_cached_key(|branch| BranchOrder::of(branch));
                for (index, branch) in branches.into_iter().enumerate() {
                    visit(branch, &format!("{path}.{}.{index}", keyword.to_ascii_lowercase()), false, sites);
                }
            }
            "items" => visit(member, &format!("{path}.array"), false, sites),
            keyword @ ("if" | "then" | "else") => {
                visit(member, &format!("{path}.conditional.{keyword}"), false, sites)
            }
            keyword @ ("not"
            | "additionalProperties"
            | "unevaluatedProperties"
            | "prefixItems"
            | "additionalItems"
            | "unevaluatedItems"
            | "contains") => visit(member, &format!("{path}.{keyword}"), false, sites),
            _ => {}
        }
    }
}

/// A path numbers branches in this order, and not in that of the text. Shorter lists come first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BranchOrder {
    kind: String,
    annotations: [Option<String>; 3],
    combination: Option<&'static str>,
    properties: (usize, Vec<String>),
    required: (usize, Vec<String>),
    parts: (usize, Vec<Self>),
}

impl BranchOrder {
    fn of(node: &Node<'_>) -> Self {
        let combination = COMBINATIONS.into_iter().find(|keyword| node.get(keyword).is_some());
        let parts = combination.iter().flat_map(|keyword| node.children_of(keyword)).chain(node.get("items"));
        Self {
            kind: if combination.is_some() { "combined".to_owned() } else { kind(node) },
            annotations: ["title", "description", "default"].map(|name| node.string(name)),
            combination,
            properties: sorted(node.children_of("properties").iter().map(|it| it.name.clone()).collect()),
            required: sorted(node.strings("required")),
            parts: sorted(parts.map(Self::of).collect()),
        }
    }
}

fn kind(node: &Node<'_>) -> String {
    let has = |keyword: &str| node.get(keyword).is_some();
    let constraint = ["const", "enum", "not"]
        .into_iter()
        .find(|keyword| has(keyword))
        .or(has("if").then_some("conditional"));
    match (node.string("type").as_deref(), constraint) {
        _ if !node.is_object() => node.text,
        _ if has("$ref") => "reference",
        (Some("integer"), None) => "number",
        (Some(name), None) => name,
        _ if has("type") => "combined",
        (_, Some(name)) => name,
        _ if has("properties") || has("required") => "object",
        _ if has("items") => "array",
        _ => "empty",
    }
    .to_owned()
}

fn sorted<T: Ord>(mut items: Vec<T>) -> (usize, Vec<T>) {
    items.sort();
    (items.len(), items)
}
